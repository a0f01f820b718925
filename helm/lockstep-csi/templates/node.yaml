{{- $kubelet := clean .Values.node.kubeletDirectory }}
{{- $socket := printf "%s/plugins/%s" $kubelet .Values.driverName }}
{{- $state := printf "%s/%s" (clean .Values.node.stateDirectory) .Values.driverName -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}-node
  namespace: {{ .Release.Namespace }}
  labels: {{- include "lockstep.labels" . | nindent 4 }}
spec:
  # An update stops at the first node on which the new plug-in does not stay up, or cannot upgrade a mount.
  minReadySeconds: 12
  selector:
    matchLabels: {{- include "lockstep.labels" . | nindent 6 }}
      app.kubernetes.io/component: node
  template:
    metadata:
      labels: {{- include "lockstep.labels" . | nindent 8 }}
        app.kubernetes.io/component: node
    spec: {{- include "lockstep.pod" . | nindent 6 }}
      # The mounts' daemons must outlive the pod, so they cannot be in a PID namespace of its own.
      hostPID: true
      automountServiceAccountToken: false
      priorityClassName: system-node-critical
      nodeSelector: {{ toJson (merge (dict "kubernetes.io/os" "linux") .Values.node.nodeSelector) }}
      affinity: {{- include "lockstep.nodeAffinity" . | nindent 8 }}
      tolerations: {{ toJson .Values.node.tolerations }}
      containers:
        - name: plugin
          {{- include "lockstep.image" . | nindent 10 }}
          args:
            - node
            - --endpoint=unix://{{ $socket }}/csi.sock
            - --node-id=$(NODE_NAME)
            - --state-directory={{ $state }}
            - --plugins-registry=/registry
            {{- include "lockstep.arguments" . | nindent 12 }}
          env:
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          securityContext: {privileged: true, readOnlyRootFilesystem: true}
          readinessProbe:
            exec: {command: [lockstep, csi, upgraded, --state-directory, {{ quote $state }}]}
            periodSeconds: 5
            timeoutSeconds: 5
            # The first probe can come before the plug-in has looked at the mounts.
            failureThreshold: 1
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{ toJson .Values.node.resources }}
          volumeMounts:
            - {name: socket, mountPath: {{ quote $socket }}}
            - {name: registry, mountPath: /registry}
            - {name: pods, mountPath: "{{ $kubelet }}/pods", mountPropagation: Bidirectional}
            - {name: state, mountPath: {{ quote $state }}, mountPropagation: Bidirectional}
            - {name: logs, mountPath: /var/log/glusterfs}
            - {name: status, mountPath: /run/lockstep/observe}
            {{- include "lockstep.tlsMounts" . | indent 12 }}
      volumes:
        - {name: socket, hostPath: {path: {{ quote $socket }}, type: DirectoryOrCreate}}
        - {name: registry, hostPath: {path: "{{ $kubelet }}/plugins_registry", type: Directory}}
        - {name: pods, hostPath: {path: "{{ $kubelet }}/pods", type: Directory}}
        - {name: state, hostPath: {path: {{ quote $state }}, type: DirectoryOrCreate}}
        - {name: logs, hostPath: {path: /var/log/glusterfs, type: DirectoryOrCreate}}
        - {name: status, hostPath: {path: /run/lockstep/observe, type: DirectoryOrCreate}}
        {{- include "lockstep.tlsVolumes" . | indent 8 }}

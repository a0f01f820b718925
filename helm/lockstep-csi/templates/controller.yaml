{{- if .Values.controller.enabled }}
{{- $confined := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true }}
{{- $sidecars := dict "provisioner" .Values.controller.provisionerImage "resizer" .Values.controller.resizerImage }}
{{- if .Values.snapshots.enabled }}
{{- $_ := set $sidecars "snapshotter" .Values.snapshots.snapshotterImage }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-controller
  namespace: {{ .Release.Namespace }}
  labels: {{- include "lockstep.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.controller.replicas }}
  # A new pod may need the node of the one that it replaces.
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  selector:
    matchLabels: {{- include "lockstep.labels" . | nindent 6 }}
      app.kubernetes.io/component: controller
  template:
    metadata:
      labels: {{- include "lockstep.labels" . | nindent 8 }}
        app.kubernetes.io/component: controller
    spec: {{- include "lockstep.pod" . | nindent 6 }}
      serviceAccountName: {{ .Release.Name }}-controller
      priorityClassName: system-cluster-critical
      securityContext: {runAsUser: 0, seccompProfile: {type: RuntimeDefault}}
      nodeSelector: {{ toJson (merge (dict "kubernetes.io/os" "linux") .Values.controller.nodeSelector) }}
      affinity: {{- include "lockstep.nodeAffinity" . | nindent 8 }}
        # The sidecars elect their leader by host name, which is the node's. Two on one node would both lead.
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "lockstep.labels" . | nindent 18 }}
                  app.kubernetes.io/component: controller
      tolerations: {{ toJson .Values.controller.tolerations }}
      containers:
        - name: plugin
          {{- include "lockstep.image" . | nindent 10 }}
          args:
            - controller
            - --endpoint=unix:///csi/csi.sock
            {{- if .Values.snapshots.enabled }}
            - --snapshots
            {{- end }}
            {{- include "lockstep.arguments" . | nindent 12 }}
          # With client.bind-insecure off, a client must connect from a port below 1024.
          securityContext: {{ toJson (merge (dict "capabilities" (dict "drop" (list "ALL") "add" (list "NET_BIND_SERVICE"))) $confined) }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{ toJson .Values.controller.resources }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            {{- include "lockstep.tlsMounts" . | indent 12 }}
        {{- range $name, $image := $sidecars }}
        - name: {{ $name }}
          image: {{ quote $image }}
          args:
            - --csi-address=/csi/csi.sock
            - --timeout=60s
            - --retry-interval-max=30s
            - --leader-election
            - --kube-api-qps=100
            - --kube-api-burst=200
            {{- if eq $name "resizer" }}
            - --handle-volume-inuse-error=false
            {{- end }}
          securityContext: {{ toJson (merge (dict "capabilities" (dict "drop" (list "ALL"))) $confined) }}
          resources: {{ toJson $.Values.controller.resources }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
      volumes:
        - {name: socket, emptyDir: {}}
        {{- include "lockstep.tlsVolumes" . | indent 8 }}
{{- end }}

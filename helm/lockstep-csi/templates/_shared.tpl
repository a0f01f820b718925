{{- define "lockstep.labels" -}}
app.kubernetes.io/name: lockstep-csi
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "lockstep.image" -}}
{{- $repository := required "set image.repository to where you have pushed the image, or to localhost/lockstep if you have imported it on every node" .Values.image.repository -}}
image: {{ printf "%s:%s" $repository (default .Chart.AppVersion .Values.image.tag) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{- define "lockstep.arguments" -}}
- --driver-name={{ .Values.driverName }}
- {{ printf "--servers=%s" (join "," .Values.servers) | quote }}
{{- range $name, $servers := .Values.pools }}
- {{ printf "--pool=%s=%s" $name (join "," $servers) | quote }}
{{- end }}
{{- end }}

{{/* Both plug-ins reach the servers from the node's addresses, and resolve names as the node does. */}}
{{- define "lockstep.pod" -}}
hostNetwork: true
dnsPolicy: Default
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
{{- end }}

{{/* The entry of `affinity` that keeps a pod off the nodes on which the image cannot run. */}}
{{- define "lockstep.nodeAffinity" -}}
{{- with .Values.image.architectures -}}
nodeAffinity:
  requiredDuringSchedulingIgnoredDuringExecution:
    nodeSelectorTerms:
      - matchExpressions: [{key: kubernetes.io/arch, operator: In, values: {{ toJson . }}}]
{{- end }}
{{- end }}

{{/* The Secret appears where GlusterFS has its files. */}}
{{- define "lockstep.tlsMounts" -}}
{{- if .Values.tls.secretName }}
- {name: tls, mountPath: /etc/ssl, readOnly: true}
{{- if .Values.tls.management }}
- {name: secure-access, mountPath: /var/lib/glusterd, readOnly: true}
{{- end }}
{{- end }}
{{- end }}

{{- define "lockstep.tlsVolumes" -}}
{{- if .Values.tls.secretName }}
- name: tls
  secret:
    secretName: {{ quote .Values.tls.secretName }}
    defaultMode: 0400
    items:
      - {key: tls.crt, path: glusterfs.pem}
      - {key: tls.key, path: glusterfs.key}
      - {key: ca.crt, path: glusterfs.ca}
{{- if .Values.tls.management }}
- name: secure-access
  configMap: {name: {{ .Release.Name }}-secure-access}
{{- end }}
{{- end }}
{{- end }}

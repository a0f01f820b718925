apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ .Values.driverName }}
  labels: {{- include "lockstep.labels" . | nindent 4 }}
spec:
  attachRequired: false
  # The plug-in applies fsGroup itself, so that existing directories stay as they are.
  fsGroupPolicy: None
{{- if and .Values.tls.secretName .Values.tls.management }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-secure-access
  namespace: {{ .Release.Namespace }}
  labels: {{- include "lockstep.labels" . | nindent 4 }}
data:
  secure-access: ""
{{- end }}

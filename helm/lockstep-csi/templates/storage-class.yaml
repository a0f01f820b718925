{{- if and .Values.controller.enabled .Values.storageClass.create }}
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ .Values.storageClass.name }}
  labels: {{- include "lockstep.labels" . | nindent 4 }}
  annotations:
    storageclass.kubernetes.io/is-default-class: {{ quote .Values.storageClass.default }}
provisioner: {{ .Values.driverName }}
allowVolumeExpansion: true
reclaimPolicy: {{ .Values.storageClass.reclaimPolicy }}
mountOptions: {{ toJson .Values.storageClass.mountOptions }}
parameters:
  volume: {{ required "name the volume for the claims, as in --set volume=data" .Values.volume | quote }}
  {{- range $name, $value := .Values.storageClass.parameters }}
  {{ $name }}: {{ quote $value }}
  {{- end }}
{{- else if .Values.volume }}
{{- fail "`volume` has no effect without the StorageClass, which needs controller.enabled and storageClass.create" }}
{{- end }}

{{- if .Values.snapshots.enabled }}
{{- if not .Values.controller.enabled }}
{{- fail "snapshots.enabled needs controller.enabled" }}
{{- end }}
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: {{ .Values.snapshots.className }}
  labels: {{- include "lockstep.labels" . | nindent 4 }}
driver: {{ .Values.driverName }}
deletionPolicy: {{ .Values.snapshots.deletionPolicy }}
{{- end }}

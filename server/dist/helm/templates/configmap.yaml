{{- $name := include "troupe.name" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  {{- include "troupe.metadata" . | nindent 2 }}
data:
  troupe.toml: {{ .Values.config | quote }}
  {{- (.Files.Glob "scripts/*").AsConfig | nindent 2 }}
  {{- /* These two are not in the pods' template, so that changing them restarts no pod. */}}
  join: |
    {{- range until (max 3 .Values.replicas | int) }}
    {{ $name }}-{{ . }}.{{ include "troupe.podDomain" $ }}:20180
    {{- end }}
  held: {{ join "\n" .Values.held | quote }}

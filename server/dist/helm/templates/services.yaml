{{- $ports := include "troupe.ports" . | fromYaml }}
# Gives each pod its host name. Nodes need each other to become ready, so the names must resolve before that.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "troupe.name" . }}-pods
  {{- include "troupe.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "troupe.selector" . | nindent 4 }}
  ports:
    {{- range $name, $port := $ports }}
    - name: {{ $name }}
      port: {{ $port }}
    {{- end }}
---
# Leads clients to the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "troupe.name" . }}
  {{- include "troupe.metadata" . | nindent 2 }}
spec:
  selector:
    {{- include "troupe.selector" . | nindent 4 }}
  ports:
    {{- range $name, $port := $ports }}
    - name: {{ $name }}
      port: {{ $port }}
    {{- end }}

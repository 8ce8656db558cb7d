{{/* The name of the StatefulSet. Kubernetes appends 11 characters to it, in a label of at most 63. */}}
{{- define "troupe.name" -}}
{{- $name := ternary .Release.Name (printf "%s-troupe" .Release.Name) (contains "troupe" .Release.Name) -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" $name) -}}
{{- fail (printf "%s must begin with a letter, and have no dot and at most 52 characters; choose another release name" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{/* What follows a pod's name in its host name. */}}
{{- define "troupe.podDomain" -}}
{{ include "troupe.name" . }}-pods.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The names by which clients reach any node, separated by commas. */}}
{{- define "troupe.sharedHosts" -}}
{{- $name := include "troupe.name" . -}}
{{- $service := printf "%s.%s" $name .Release.Namespace -}}
{{- $own := list $name $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service .Values.clusterDomain) -}}
{{- concat $own (list "localhost" "127.0.0.1") .Values.tls.hosts | join "," -}}
{{- end }}

{{- define "troupe.selector" -}}
app.kubernetes.io/name: troupe
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "troupe.metadata" -}}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "troupe.selector" . | nindent 2 }}
  app.kubernetes.io/managed-by: {{ .Release.Service }}
  helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- end }}

{{/* A node's ports, by name. */}}
{{- define "troupe.ports" -}}
http: 20180
grpc: 20160
{{- range .Values.tikvListeners }}
{{ . }}: {{ get (dict "tidb" 21200 "v1-txn" 22200 "v1-raw" 23200 "v2" 24200) . }}
{{- end }}
{{- end }}

{{/* What both containers have. It ends within `env`, so that each can add to that. */}}
{{- define "troupe.container" -}}
{{- $repository := required "set image.repository to where you have pushed Troupe's image" .Values.image.repository -}}
image: {{ printf "%s:%s" $repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
resources:
  {{- toYaml .Values.resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
env:
  - name: POD_NAME
    valueFrom:
      fieldRef:
        fieldPath: metadata.name
  - name: POD_HOST
    value: $(POD_NAME).{{ include "troupe.podDomain" . }}
  - name: SHARED_HOSTS
    value: {{ include "troupe.sharedHosts" . | quote }}
{{- end }}

{{/* The kubelet would name the pod's address as the host, and a node refuses hosts that it does not know. */}}
{{- define "troupe.probe" -}}
port: http
scheme: {{ ternary "HTTP" "HTTPS" .Values.insecure }}
httpHeaders:
  - name: Host
    value: localhost
{{- end }}

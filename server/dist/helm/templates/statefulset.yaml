{{- if has (int .Values.replicas) (list 1 2) }}
{{- fail "replicas must be at least 3, or 0 to stop the cluster" }}
{{- end }}
{{- if eq .Values.insecure (ne .Values.tls.secret "") }}
{{- fail "set either tls.secret to a Secret with ca.crt and ca.key from `troupe init`, or insecure to true" }}
{{- end }}
{{- $name := include "troupe.name" . }}
{{- $tls := not .Values.insecure }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "troupe.metadata" . | nindent 2 }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ $name }}-pods
  # No pod is ready before most others run, so none may wait for the one before it.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels:
      {{- include "troupe.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "troupe.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        {{- $checksum := print .Values.config (.Files.Glob "scripts/*").AsConfig | sha256sum }}
        {{- merge (dict "checksum/config" $checksum) .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      # After the hook, a node may wait 120 s more for replicas that catch up, and then hands over its leaders.
      terminationGracePeriodSeconds: {{ add .Values.stopWaitSeconds 180 }}
      # As process 1, a node that is still starting would ignore SIGTERM.
      shareProcessNamespace: true
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- range $key := list "nodeSelector" "tolerations" "priorityClassName" "serviceAccountName" }}
      {{- with get $.Values $key }}
      {{- dict $key . | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- if .Values.spread.requireMachines }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "troupe.selector" . | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" .Values.spread.requireZones }}
          labelSelector:
            matchLabels:
              {{- include "troupe.selector" . | nindent 14 }}
      {{- if $tls }}
      initContainers:
        - name: certify
          command: [sh, /etc/troupe/certify]
          {{- include "troupe.container" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/troupe}
            - {name: config, mountPath: /etc/troupe}
            - {name: authority, mountPath: /etc/troupe-authority}
      {{- end }}
      containers:
        - name: troupe
          command: [sh, /etc/troupe/start]
          args:
            - --set=cluster.name={{ .Release.Name }}
            - --set=cluster.bootstrap-stores=3
            {{- with .Values.tikvListeners }}
            - --set=cluster.tikv-listeners={{ join "," . }}
            {{- end }}
            - {{ ternary "--certs=/var/lib/troupe/data/certs" "--insecure" $tls }}
          {{- include "troupe.container" . | nindent 10 }}
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: POD_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            # Without a CPU limit, a node would size itself for the whole machine.
            - name: TROUPE__NODE__CORES
              valueFrom:
                resourceFieldRef:
                  resource: requests.cpu
                  divisor: "1"
            {{- if $tls }}
            # For the hook, and for `kubectl exec`.
            - name: TROUPE_CERTS
              value: /var/lib/troupe/data/certs
            {{- end }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            {{- range $name, $port := include "troupe.ports" . | fromYaml }}
            - name: {{ $name }}
              containerPort: {{ $port }}
            {{- end }}
          # A day, because a pod may be held, wait for its cluster, or replay a long log.
          startupProbe:
            httpGet:
              path: /livez
              {{- include "troupe.probe" . | nindent 14 }}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 43200
          # A node without a majority is not ready, but a restart would not help it.
          livenessProbe:
            httpGet:
              path: /livez
              {{- include "troupe.probe" . | nindent 14 }}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          readinessProbe:
            httpGet:
              path: /readyz
              {{- include "troupe.probe" . | nindent 14 }}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 3
          lifecycle:
            preStop:
              exec:
                command: [sh, /etc/troupe/pre-stop, {{ int .Values.stopWaitSeconds | quote }}]
          volumeMounts:
            - {name: data, mountPath: /var/lib/troupe}
            - {name: config, mountPath: /etc/troupe}
            - {name: tmp, mountPath: /tmp}
            {{- if $tls }}
            - {name: authority, mountPath: /etc/troupe-authority}
            {{- end }}
            {{- with .Values.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
        - name: tmp
          emptyDir: {}
        {{- if $tls }}
        - name: authority
          secret:
            secretName: {{ .Values.tls.secret | quote }}
            items:
              - {key: ca.crt, path: ca.crt}
              - {key: ca.key, path: ca.key}
        {{- end }}
        {{- with .Values.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}

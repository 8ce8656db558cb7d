apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "troupe.name" . }}
  {{- include "troupe.metadata" . | nindent 2 }}
spec:
  # However many pods there are, any two may hold the majority of some Region.
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "troupe.selector" . | nindent 6 }}

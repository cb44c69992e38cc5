{{/* The name of the StatefulSet and its Service, and the start of all other names. */}}
{{- define "dynacache.name" -}}
{{ .Release.Name }}{{ if not (contains "dynacache" .Release.Name) }}-dynacache{{ end }}
{{- end }}

{{/* A StatefulSet's selector cannot change, so this one label also tells the releases of a namespace apart. */}}
{{- define "dynacache.label" -}}
app.kubernetes.io/name: {{ include "dynacache.name" . }}
{{- end }}

{{- define "dynacache.clusterSecret" -}}
{{ .Values.existingSecrets.cluster | default (include "dynacache.name" .) }}
{{- end }}

{{- define "dynacache.tlsSecret" -}}
{{ .Values.existingSecrets.tls | default (print (include "dynacache.name" .) "-tls") }}
{{- end }}

{{- define "dynacache.tokensSecret" -}}
{{ .Values.existingSecrets.tokens | default (print (include "dynacache.name" .) "-tokens") }}
{{- end }}

{{/* Refuses values that would install, but not work. */}}
{{- define "dynacache.check" -}}
{{- $name := include "dynacache.name" . }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" $name) }}
{{- fail (printf "release name: it gives the name %s, expected at most 52 letters, digits and hyphens that start with a letter" $name) }}
{{- end }}
{{- if has (int .Values.replicas) (list 1 2) }}
{{- fail (printf "replicas: got %v, expected 3 or more, or 0 to stop the cluster" .Values.replicas) }}
{{- end }}
{{- if and (not .Values.tokensFile) (or (not .Values.persistence.enabled) .Values.serviceMonitor.enabled .Values.existingSecrets.tokens) }}
{{- fail "tokensFile: got false, but a cache without volumes, the ServiceMonitor and existingSecrets.tokens need it" }}
{{- end }}
{{- end }}

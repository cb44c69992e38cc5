{{- $name := include "dynacache.name" . }}
{{- $namespace := .Release.Namespace }}

{{- if not (or .Values.existingSecrets.cluster (lookup "v1" "Secret" $namespace $name)) }}
---
{{ include "dynacache.secretHeader" (dict "root" . "name" $name) }}
stringData:
  secret: {{ randAlphaNum 48 | quote }}
{{- end }}

{{- $tlsName := include "dynacache.tlsSecret" . }}
{{- if not (or .Values.existingSecrets.tls (lookup "v1" "Secret" $namespace $tlsName)) }}
{{- /* The authority has a Secret that no pod mounts. It signs each renewed certificate, so clients keep their file. */}}
{{- $authorityName := print $name "-ca" }}
{{- $authority := dict }}
{{- with (lookup "v1" "Secret" $namespace $authorityName).data }}
{{- $authority = buildCustomCert (get . "tls.crt") (get . "tls.key") }}
{{- else }}
{{- $authority = genCAWithKey (print "dynacache CA " (randAlphaNum 8)) 3650 (genPrivateKey "ecdsa") }}
---
{{ include "dynacache.secretHeader" (dict "root" $ "name" $authorityName) }}
type: kubernetes.io/tls
data:
  tls.crt: {{ b64enc $authority.Cert }}
  tls.key: {{ b64enc $authority.Key }}
{{- end }}
{{- $service := printf "%s.%s.svc" $name $namespace }}
{{- $nodes := printf "%s-nodes.%s.svc" $name $namespace }}
{{- $hosts := list $name (print $name "." $namespace) $service (print $service ".cluster.local") }}
{{- $hosts = concat $hosts (list $nodes (print $nodes ".cluster.local") (print "*." $nodes) "localhost") }}
{{- $issued := genSignedCertWithKey $name (list "127.0.0.1" "::1") $hosts 365 $authority (genPrivateKey "ecdsa") }}
---
{{ include "dynacache.secretHeader" (dict "root" . "name" $tlsName) }}
type: kubernetes.io/tls
data:
  tls.crt: {{ b64enc $issued.Cert }}
  tls.key: {{ b64enc $issued.Key }}
  ca.crt: {{ b64enc $authority.Cert }}
{{- end }}

{{- $tokensName := include "dynacache.tokensSecret" . }}
{{- if and .Values.tokensFile (not (or .Values.existingSecrets.tokens (lookup "v1" "Secret" $namespace $tokensName))) }}
{{- $application := include "dynacache.newToken" . }}
{{- $prometheus := include "dynacache.newToken" . }}
---
{{ include "dynacache.secretHeader" (dict "root" . "name" $tokensName) }}
stringData:
  application: {{ $application }}
  prometheus: {{ $prometheus }}
  tokens.toml: |
    [[token]]
    name = "application"
    role = "write"
    hash = "{{ include "dynacache.tokenHash" $application }}"

    [[token]]
    name = "prometheus"
    role = "read"
    namespaces = ["prometheus-reads-no-keys"]
    hash = "{{ include "dynacache.tokenHash" $prometheus }}"
{{- end }}

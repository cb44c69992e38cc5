{{/*
The start of a Secret with the given name. As a hook, it is not part of the release, so no upgrade, rollback or
uninstallation changes it. Helm replaces a hook that is rendered again, so render only the Secrets that are missing.
*/}}
{{- define "dynacache.secretHeader" -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .name }}
  labels:
    {{ include "dynacache.label" .root }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
{{- end }}

{{/* A token and its hash, as in dynacache/wire/credentials.py. */}}
{{- define "dynacache.newToken" -}}
dct_{{ randBytes 32 | b64dec | b32enc | trimAll "=" | lower }}
{{- end }}

{{- define "dynacache.tokenHash" -}}
{{- $keyInHex := print "dynacache token " . | sha256sum }}
{{- /* Helm cannot decode hexadecimal digits, except as the escapes of a URL. */}}
{{- $key := (regexReplaceAll ".." $keyInHex "%${0}" | print "/" | urlParse).path | trimPrefix "/" }}
{{- sha256sum $key }}
{{- end }}

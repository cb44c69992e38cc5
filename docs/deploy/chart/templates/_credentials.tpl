{{/*
The start of a Secret with the given name. As a hook, it is not part of the release, so no upgrade, rollback or
uninstallation changes it. Helm replaces a hook that is rendered again, so render only the Secrets that are missing.

A tool without access to the cluster renders all of them each time, with new contents. Argo CD never applies or prunes
an object with the hook Skip. For kubectl and others, the stale resourceVersion lets Kubernetes create the Secret, but
not update it.
*/}}
{{- define "dynacache.secretHeader" -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .name }}
  namespace: {{ quote .root.Release.Namespace }}
  resourceVersion: "1"
  labels:
    {{ include "dynacache.label" .root }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    argocd.argoproj.io/hook: Skip
{{- end }}

{{/* A token and its hash, as in dynacache/common/wire/credentials.py. */}}
{{- define "dynacache.newToken" -}}
dct_{{ randBytes 32 | b64dec | b32enc | trimAll "=" | lower }}
{{- end }}

{{- define "dynacache.tokenHash" -}}
{{- $keyInHex := print "dynacache token " . | sha256sum }}
{{- /* Helm cannot decode hexadecimal digits, except as the escapes of a URL. */}}
{{- $key := (regexReplaceAll ".." $keyInHex "%${0}" | print "/" | urlParse).path | trimPrefix "/" }}
{{- sha256sum $key }}
{{- end }}

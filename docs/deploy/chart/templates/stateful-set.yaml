{{- include "dynacache.check" . }}
{{- $name := include "dynacache.name" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{ include "dynacache.label" . }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ int .Values.replicas }}
  # The founders wait for each other. Updates still replace one pod at a time, but do not wait for another pod
  # that is already down, so check that all pods are ready first.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{ include "dynacache.label" . }}
  template:
    metadata:
      labels:
        {{ include "dynacache.label" . }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # A stop takes at most 50 s: 5 for the preStop hook, 25 while other owners need the node's data, 10 for its
      # Redis and HTTP clients, and 10 for the handover. The rest is for the last sync of a data directory.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{ include "dynacache.label" . }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{ include "dynacache.label" . }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{ include "dynacache.label" . }}
      {{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}
      {{- if $value }}
      {{ $key }}:
        {{- toYaml $value | nindent 8 }}
      {{- end }}
      {{- end }}
      containers:
        - name: dynacache
          image: {{ toYaml .Values.image }}
          args:
            - serve
            - --founders=3
            - --join
            - --seed={{ $name }}-nodes.$(NAMESPACE).svc
            - --name=$(POD)
            - --zone=$(ZONE)
            - "--host=::" # IPv4 and IPv6
            - --advertise-host=$(POD).{{ $name }}-nodes.$(NAMESPACE).svc
            - --http-port=8080
            - --resp-port=6379
            - --memory=85%
            {{- if .Values.persistence.enabled }}
            - --data-dir=/var/lib/dynacache/data
            {{- end }}
            - --secret-file=/etc/dynacache/secret/secret
            {{- if .Values.tokensFile }}
            - --tokens-file=/etc/dynacache/tokens/tokens.toml
            {{- end }}
            - --tls-cert=/etc/dynacache/tls/tls.crt
            - --tls-key=/etc/dynacache/tls/tls.key
            - --tls-ca=/etc/dynacache/tls/ca.crt
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            # For commands in `kubectl exec`.
            - {name: DYNACACHE_SECRET_FILE, value: /etc/dynacache/secret/secret}
            - {name: DYNACACHE_TLS_CA, value: /etc/dynacache/tls/ca.crt}
          ports:
            - {name: native, containerPort: 7400}
            - {name: gossip, containerPort: 7400, protocol: UDP}
            - {name: redis, containerPort: 6379}
            - {name: https, containerPort: 8080}
          # Lets the Service stop sending connections before the node refuses them.
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          # Holds a rolling update back until the node has all its data and its peers reach it, for up to two hours.
          # Allow half an hour per GiB of memory, which covers small values under heavy load.
          # A pod that reaches under half of the ring, as with a wrong Secret, does not pass.
          # It does not wait for a minority of the pods that is down.
          startupProbe:
            httpGet: {path: "/readyz?recovered=true", port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3600
          # A pod that is cut off from most others leaves the Service, because its values may be old.
          # One that is alone because the others are restarting stays.
          readinessProbe:
            httpGet: {path: "/readyz?majority=true&excuse_stopped=true", port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: {path: /healthz, port: https, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            {{- if .Values.persistence.enabled }}
            - {name: data, mountPath: /var/lib/dynacache}
            {{- end }}
            - {name: secret, mountPath: /etc/dynacache/secret, readOnly: true}
            - {name: tls, mountPath: /etc/dynacache/tls, readOnly: true}
            {{- if .Values.tokensFile }}
            - {name: tokens, mountPath: /etc/dynacache/tokens, readOnly: true}
            {{- end }}
      volumes:
        - name: secret
          secret: {secretName: {{ include "dynacache.clusterSecret" . | quote }}, defaultMode: 0440}
        - name: tls
          secret: {secretName: {{ include "dynacache.tlsSecret" . | quote }}, defaultMode: 0440}
        {{- if .Values.tokensFile }}
        - name: tokens
          secret:
            secretName: {{ include "dynacache.tokensSecret" . | quote }}
            defaultMode: 0440
            items: [{key: tokens.toml, path: tokens.toml}]
        {{- end }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.persistence.size }}}
  {{- end }}

---
# Source: dynacache/templates/disruption-budget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dynacache
  labels:
    app.kubernetes.io/name: dynacache
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: dynacache

---
# Source: dynacache/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: dynacache-nodes
  labels:
    app.kubernetes.io/name: dynacache
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: dynacache
  ports:
    - {name: native, port: 7400}
    - {name: gossip, port: 7400, protocol: UDP}
    - {name: https, port: 8080}
---
# Source: dynacache/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: dynacache
  labels:
    app.kubernetes.io/name: dynacache
    app.kubernetes.io/component: clients
spec:
  selector:
    app.kubernetes.io/name: dynacache
  ports:
    - {name: native, port: 7400}
    - {name: redis, port: 6379}
    - {name: https, port: 8080}

---
# Source: dynacache/templates/stateful-set.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dynacache
  labels:
    app.kubernetes.io/name: dynacache
spec:
  serviceName: dynacache-nodes
  replicas: 3
  # The founders wait for each other. Updates still replace one pod at a time, but do not wait for another pod
  # that is already down, so check that all pods are ready first.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: dynacache
  template:
    metadata:
      labels:
        app.kubernetes.io/name: dynacache
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # A stop takes at most 80 s: 5 for the preStop hook, 25 while other owners need the node's data, 25 for its
      # clients and the handover, and 25 for the last sync of a data directory.
      terminationGracePeriodSeconds: 90
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/name: dynacache
            topologyKey: kubernetes.io/hostname
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app.kubernetes.io/name: dynacache
          maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
      containers:
        - name: dynacache
          image: dynacache:0.17.0
          args:
            - serve
            - --founders=3
            - --join
            - --seed=dynacache-nodes.$(NAMESPACE).svc
            - --name=$(POD)
            - --zone=$(ZONE)
            - "--host=::" # IPv4 and IPv6
            - --advertise-host=$(POD).dynacache-nodes.$(NAMESPACE).svc
            - --http-port=8080
            - --resp-port=6379
            - --memory=85%
            - --data-dir=/var/lib/dynacache/data
            - --secret-file=/etc/dynacache/secret/secret
            - --tls-cert=/etc/dynacache/tls/tls.crt
            - --tls-key=/etc/dynacache/tls/tls.key
            - --tls-ca=/etc/dynacache/tls/ca.crt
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
            # For commands in `kubectl exec`. Every certificate has the pod's name, but not always 127.0.0.1.
            - {name: DYNACACHE_SERVER, value: "$(POD).dynacache-nodes.$(NAMESPACE).svc"}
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
          readinessProbe:
            httpGet: {path: /readyz, port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: {path: /healthz, port: https, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 1
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: data, mountPath: /var/lib/dynacache}
            - {name: secret, mountPath: /etc/dynacache/secret, readOnly: true}
            - {name: tls, mountPath: /etc/dynacache/tls, readOnly: true}
      volumes:
        - name: secret
          secret: {secretName: "dynacache", defaultMode: 0440}
        - name: tls
          secret: {secretName: "dynacache-tls", defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 8Gi}

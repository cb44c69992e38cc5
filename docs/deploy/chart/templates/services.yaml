apiVersion: v1
kind: Service
metadata:
  name: {{ include "dynacache.name" . }}-nodes
  labels:
    {{ include "dynacache.label" . }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    {{ include "dynacache.label" . }}
  ports:
    - {name: native, port: 7400}
    - {name: gossip, port: 7400, protocol: UDP}
    - {name: https, port: 8080}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "dynacache.name" . }}
  labels:
    {{ include "dynacache.label" . }}
    app.kubernetes.io/component: clients
spec:
  selector:
    {{ include "dynacache.label" . }}
  ports:
    - {name: native, port: 7400}
    - {name: redis, port: 6379}
    - {name: https, port: 8080}

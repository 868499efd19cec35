{{- $name := include "larder.name" . }}
# For clients: the servers that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
spec:
  selector: {app: {{ $name }}}
  ports:
    - {name: redis, port: 6379}
---
# A name for each server. The servers must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-members
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: {{ $name }}}
  ports:
    - {name: redis, port: 6379}
    - {name: metrics, port: 9121}

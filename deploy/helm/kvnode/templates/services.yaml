apiVersion: v1
kind: Service
metadata:
  {{- include "kvnode.metadata" (list . "") | nindent 2 }}
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "kvnode.nodeLabels" . | nindent 4 }}
  ports:
    - {name: kvnode, port: 7400}
    - {name: http, port: 7480}
---
# The Service for clients: it has only the pods that are ready, and lacks the monitoring port, which needs no token.
apiVersion: v1
kind: Service
metadata:
  {{- include "kvnode.metadata" (list . "-client") | nindent 2 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "kvnode.nodeLabels" . | nindent 4 }}
  ports:
    - {name: kvnode, port: 7400}

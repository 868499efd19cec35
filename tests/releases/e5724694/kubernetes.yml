# Three servers: of three machines, any one may fail. docs/deploy.md says how to make the image and the Secret "larder".
# For clients: the servers that serve.
apiVersion: v1
kind: Service
metadata:
  name: larder
spec:
  selector: {app: larder}
  ports:
    - {name: redis, port: 6379}
---
# A name for each server. They must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: larder-members
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: larder}
  ports:
    - {name: redis, port: 6379}
    - {name: metrics, port: 9121}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: larder
spec:
  replicas: 3
  serviceName: larder-members
  # None is ready without the others.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {app: larder}
  template:
    metadata:
      labels: {app: larder}
    spec:
      # A server hands its slots to the others first, or saves its keys if all stop.
      terminationGracePeriodSeconds: 3600
      # Their variables would begin like those of Larder.
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: larder}
      containers:
        - name: larder
          image: larder
          imagePullPolicy: IfNotPresent
          args:
            - --join=larder-0.larder-members,larder-1.larder-members,larder-2.larder-members
            - --replicas=1
            - --appendonly=yes
            - --cluster-key-file=/etc/larder/larder.key
            - --requirepass-file=/etc/larder/client.pass
            - --log-format=json
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # An owner gets a standby on another machine.
            - name: LARDER_ZONE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: LARDER_CLUSTER_ANNOUNCE
              value: $(POD).larder-members.$(NAMESPACE).svc
          ports:
            - {name: redis, containerPort: 6379}
            - {name: metrics, containerPort: 9121}
          readinessProbe:
            httpGet: {path: /healthz, port: 9121}
            periodSeconds: 2
            timeoutSeconds: 8
          # Not /healthz: a server that waits for others must not be restarted.
          livenessProbe:
            httpGet: {path: /, port: 9121}
            timeoutSeconds: 8
            failureThreshold: 6
          # The limit sets the default maxmemory, too.
          resources:
            requests: {cpu: 500m, memory: 4Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /etc/larder, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: larder, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 16Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: larder
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: larder}

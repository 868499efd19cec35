# Three coordinators, three nodes and their standbys: of three machines, any one may fail.
# docs/deploy.md says how to make the image and the Secret "larder".
apiVersion: v1
kind: ConfigMap
metadata:
  name: larder
data:
  LARDER_JOIN: larder-coordinator-0.larder-members:16379,larder-coordinator-1.larder-members:16379,larder-coordinator-2.larder-members:16379
  LARDER_CLUSTER_KEY_FILE: /etc/larder/larder.key
  LARDER_REQUIREPASS_FILE: /etc/larder/client.pass
  LARDER_DATA_DIR: /data/member
  LARDER_LOG_FORMAT: json
---
# For clients: the coordinators that serve.
apiVersion: v1
kind: Service
metadata:
  name: larder
spec:
  selector: {app: larder, role: coordinator}
  ports:
    - {name: redis, port: 6379}
---
# A name for each member. They must find each other before any of them is ready.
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
    - {name: members, port: 16379}
    - {name: metrics, port: 9121}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: larder-coordinator
spec:
  replicas: 3
  serviceName: larder-members
  # None is ready without the others.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {app: larder, role: coordinator}
  template:
    metadata:
      labels: {app: larder, role: coordinator}
    spec:
      terminationGracePeriodSeconds: 30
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
            matchLabels: {app: larder, role: coordinator}
      containers:
        - name: larder
          image: larder
          imagePullPolicy: IfNotPresent
          args: [coordinator, "0.0.0.0:6379"]
          envFrom:
            - configMapRef: {name: larder}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: LARDER_CLUSTER_ANNOUNCE
              value: $(POD).larder-members.$(NAMESPACE).svc:6379
          ports:
            - {name: redis, containerPort: 6379}
            - {name: members, containerPort: 16379}
            - {name: metrics, containerPort: 9121}
          readinessProbe:
            httpGet: {path: /healthz, port: 9121}
            periodSeconds: 2
            timeoutSeconds: 8
          # Not /healthz: a member that waits for others must not be restarted.
          livenessProbe:
            httpGet: {path: /, port: 9121}
            timeoutSeconds: 8
            failureThreshold: 6
          resources:
            requests: {cpu: 500m, memory: 512Mi}
            limits: {memory: 512Mi}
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
          requests: {storage: 1Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: larder-coordinator
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: larder, role: coordinator}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: larder-node
spec:
  replicas: 3
  serviceName: larder-members
  # None is ready without the others.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {app: larder, role: node}
  template:
    metadata:
      labels: {app: larder, role: node}
    spec:
      # A node hands its keys to the others first.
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
            matchLabels: {app: larder, role: node}
      containers:
        - name: larder
          image: larder
          imagePullPolicy: IfNotPresent
          args: [node, "0.0.0.0:6379", --snapshot-dir, /data/snapshots]
          envFrom:
            - configMapRef: {name: larder}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # A node gets a standby on another machine.
            - name: LARDER_ZONE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: LARDER_CLUSTER_ANNOUNCE
              value: $(POD).larder-members.$(NAMESPACE).svc:6379
          ports:
            - {name: redis, containerPort: 6379}
            - {name: members, containerPort: 16379}
            - {name: metrics, containerPort: 9121}
          readinessProbe:
            httpGet: {path: /healthz, port: 9121}
            periodSeconds: 2
            timeoutSeconds: 8
          # Not /healthz: a member that waits for others must not be restarted.
          livenessProbe:
            httpGet: {path: /, port: 9121}
            timeoutSeconds: 8
            failureThreshold: 6
          # The limit sets the default maxmemory, too.
          resources:
            requests: {cpu: 500m, memory: 2Gi}
            limits: {memory: 2Gi}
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
          requests: {storage: 8Gi}
---
# The same as the nodes, but for --standby: a takeover swaps their roles.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: larder-standby
spec:
  replicas: 3
  serviceName: larder-members
  # None is ready without the others.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {app: larder, role: standby}
  template:
    metadata:
      labels: {app: larder, role: standby}
    spec:
      # A node hands its keys to the others first.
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
            matchLabels: {app: larder, role: standby}
      containers:
        - name: larder
          image: larder
          imagePullPolicy: IfNotPresent
          args: [node, "0.0.0.0:6379", --snapshot-dir, /data/snapshots, --standby]
          envFrom:
            - configMapRef: {name: larder}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # A node gets a standby on another machine.
            - name: LARDER_ZONE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: LARDER_CLUSTER_ANNOUNCE
              value: $(POD).larder-members.$(NAMESPACE).svc:6379
          ports:
            - {name: redis, containerPort: 6379}
            - {name: members, containerPort: 16379}
            - {name: metrics, containerPort: 9121}
          readinessProbe:
            httpGet: {path: /healthz, port: 9121}
            periodSeconds: 2
            timeoutSeconds: 8
          # Not /healthz: a member that waits for others must not be restarted.
          livenessProbe:
            httpGet: {path: /, port: 9121}
            timeoutSeconds: 8
            failureThreshold: 6
          # The limit sets the default maxmemory, too.
          resources:
            requests: {cpu: 500m, memory: 2Gi}
            limits: {memory: 2Gi}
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
          requests: {storage: 8Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: larder-node
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: larder}
    matchExpressions:
      - {key: role, operator: In, values: [node, standby]}

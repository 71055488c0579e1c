# Three shards, each with a master and a replica. docs/how-to/run-in-containers.md has the steps.
apiVersion: v1
kind: Service
metadata: {name: hashslot}
spec: # DNS names for cluster-members. They must resolve before the cluster is ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: hashslot}
  ports: [{name: client, port: 6379}, {name: bus, port: 16379}]
---
apiVersion: v1
kind: Service
metadata: {name: hashslot-clients}
spec: # The seed address for clients. The nodes then redirect them to the addresses of the pods.
  selector: {app: hashslot}
  ports: [{name: client, port: 6379}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: hashslot}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: hashslot}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: hashslot}
spec:
  serviceName: hashslot
  replicas: 6
  podManagementPolicy: Parallel # No node is ready before all have started.
  selector: {matchLabels: {app: hashslot}}
  template:
    metadata: {labels: {app: hashslot}}
    spec:
      terminationGracePeriodSeconds: 600 # After SIGTERM, a master hands over to a replica and saves its data.
      shareProcessNamespace: true # As PID 1, the node would ignore SIGTERM during startup.
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 999
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: hashslot}}
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: hashslot}}
      containers:
        - name: node
          image: hashslot:local
          env: # Without this label on the pods, use spec.nodeName: a replica then avoids its master's machine.
            - name: ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
          args:
            - --include /secrets/hashslot.conf # requirepass and masterauth
            - >-
              --cluster-members hashslot-0.hashslot:6379 hashslot-1.hashslot:6379 hashslot-2.hashslot:6379
              hashslot-3.hashslot:6379 hashslot-4.hashslot:6379 hashslot-5.hashslot:6379
            - --cluster-replicas 1
            - --cluster-stop-wait 300 # After SIGTERM, a shard's last node keeps serving until its peer is back.
            - --availability-zone "$(ZONE)"
            - --appendonly yes
            - --maxmemory 512mb
            - --metrics-port 9121
          ports:
            - {name: client, containerPort: 6379}
            - {name: bus, containerPort: 16379}
            - {name: metrics, containerPort: 9121}
          livenessProbe: {httpGet: {path: /live, port: metrics}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /ready, port: metrics}, periodSeconds: 2, timeoutSeconds: 2}
          resources:
            requests: {cpu: 500m, memory: 1536Mi}
            limits: {memory: 1536Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes:
        - {name: secrets, secret: {secretName: hashslot}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 4Gi}}

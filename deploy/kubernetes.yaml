# Three members on three hosts. Pod quorate-N is member N + 1. The first start waits until all three run.
# After a lost volume, --repair gets its data back from the others. After a change of members, name the present ones in --peers.
apiVersion: v1
kind: Service
metadata:
  name: quorate
spec:
  clusterIP: None
  # Members find each other before they serve.
  publishNotReadyAddresses: true
  selector: {app: quorate}
  ports:
    - {name: clients, port: 17001}
    - {name: members, port: 18001}
---
# For clients: only members that are ready.
apiVersion: v1
kind: Service
metadata:
  name: quorate-clients
spec:
  selector: {app: quorate}
  ports:
    - {name: clients, port: 17001}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: quorate}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
spec:
  serviceName: quorate
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: quorate}
  template:
    metadata:
      labels: {app: quorate}
    spec:
      # Its variables, such as QUORATE_PORT, look like settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext: {fsGroup: 65532}
      # Two members on one host would fail together.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: quorate}
      containers:
        - name: quorate
          # Build it with deploy/Dockerfile, and put the name that it has in your registry here.
          image: quorate-kv
          command: [sh, -c]
          args:
            - >-
              exec quorate-kv --repair --id $(( ${HOSTNAME##*-} + 1 )) --data /data/member
              --client-addr 0.0.0.0:17001 --peer-addr 0.0.0.0:18001 --metrics-addr 0.0.0.0:19001
              --peers 1=quorate-0.quorate:18001,2=quorate-1.quorate:18001,3=quorate-2.quorate:18001
          # A little less than the limit below, so that writes are refused before the pod is killed.
          env:
            - {name: QUORATE_MAX_MEMORY, value: "4000000000"}
          resources:
            limits: {memory: 4Gi}
          ports:
            - {name: clients, containerPort: 17001}
            - {name: members, containerPort: 18001}
            - {name: metrics, containerPort: 19001}
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 5
          # A pod is ready once all its logs are back. Wait for that before you replace the next volume.
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}

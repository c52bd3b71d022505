# A cluster that manages itself. Pod quorate-N is host N + 1.
# After a lost volume, a pod gets its data back from the others.
#
# Make the secret, and apply this file. Once the first three pods run, found the cluster. Do that
# only on its first day. The last command prints the password for clients.
#   docker run --rm quorate-kv secret | kubectl create secret generic quorate --from-file=secret=/dev/stdin
#   kubectl apply -f kubernetes.yaml
#   kubectl exec quorate-0 -- quorate-kv init 127.0.0.1:17001
#   kubectl exec quorate-0 -- quorate-kv secret --password /etc/quorate/secret
#
# To grow, raise `replicas`: the data spreads over all pods, with three copies of each key. That
# needs clients of Redis Cluster, such as `redis-cli -c`, which reach each pod by its name.
# For plain clients, remove --redis-cluster before the first start. Every pod then holds and serves
# all keys, so more pods add no room.
#
# To shrink, order QUORATE REMOVE for each of the highest ids, and wait until those pods have ended
# with exit code 77. Then lower `replicas`, and delete their volume claims, as in
# `kubectl delete pvc data-quorate-3`. A pod joins again only with an empty volume.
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
  # At least 3, and at most as many as there are nodes.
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
              exec quorate-kv --id $(( ${HOSTNAME##*-} + 1 )) --data /data/member ${ZONE:+--zone $ZONE}
              --seeds 1=quorate-0.quorate:18001,2=quorate-1.quorate:18001,3=quorate-2.quorate:18001 --reuse-id
              --client-addr 0.0.0.0:17001 --peer-addr 0.0.0.0:18001 --metrics-addr 0.0.0.0:19001
              --address $HOSTNAME.quorate:18001 --announce-addr $HOSTNAME.quorate.$NAMESPACE.svc:17001
              --redis-cluster
          env:
            # Commands in the pod, such as `quorate-kv status`, log in with it, too.
            - {name: QUORATE_SECRET, value: /etc/quorate/secret}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # Empty unless your Kubernetes copies this label from the node to the pod.
            - name: ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            # A little less than the limit below, so that writes are refused before the pod is killed.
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
          # Ready means that this pod has its data and its votes back. Before you delete a pod or a
          # volume by hand, ask its /ok-to-stop.
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secret, mountPath: /etc/quorate, readOnly: true}
      volumes:
        - name: secret
          # The default mode lets all users read it, which the server refuses.
          secret: {secretName: quorate, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}

# Starts the control plane. Without kube-proxy, this server itself has the address of the service `kubernetes`.
mkdir -p /etc/kubernetes
cd /etc/kubernetes
openssl genrsa -out accounts.key 2048 2> /dev/null
echo 'lab,admin,admin,system:masters' > tokens.csv
service etcd : --data-dir /run/etcd
service kube-apiserver 'ip address replace 10.96.0.1/32 dev lo' \
    --etcd-servers http://localhost:2379 --advertise-address 10.1.0.2 --secure-port 443 --cert-dir $PWD \
    --service-cluster-ip-range 10.96.0.0/24 --token-auth-file $PWD/tokens.csv --authorization-mode RBAC \
    --service-account-issuer https://kubernetes.default.svc --service-account-key-file $PWD/accounts.key \
    --service-account-signing-key-file $PWD/accounts.key --allow-privileged \
    --feature-gates SizeBasedListCostEstimate=false
service kube-controller-manager 'until kubectl --kubeconfig /root/.kube/config get --raw /readyz; do sleep 1; done' \
    --kubeconfig /root/.kube/config --leader-elect=false --secure-port 0 --root-ca-file $PWD/apiserver.crt \
    --service-account-private-key-file $PWD/accounts.key --kube-api-qps 200 --kube-api-burst 400
service kube-scheduler : --kubeconfig /root/.kube/config --leader-elect=false --secure-port 0

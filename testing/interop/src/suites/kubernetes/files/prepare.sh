# What the control plane and the nodes share. The server `control` is 10.1.0.2.
ln -sf "$PROGRAMS"/* /usr/local/bin
install -D /dev/stdin /root/.kube/config << END
apiVersion: v1
kind: Config
clusters: [{name: lab, cluster: {server: "https://10.1.0.2", insecure-skip-tls-verify: true}}]
users: [{name: lab, user: {token: lab}}]
contexts: [{name: lab, context: {cluster: lab, user: lab}}]
current-context: lab
END
chmod 600 /root/.kube/config

# service NAME PREPARATION COMMAND...
service() {
    cat > "/etc/systemd/system/$1.service" << END
[Service]
ExecStartPre=/bin/sh -c '$2'
ExecStart=/usr/local/bin/$1 ${@:3}
Delegate=yes
KillMode=process
Restart=always
RestartSec=1
TimeoutStopSec=2
[Unit]
StartLimitIntervalSec=0
[Install]
WantedBy=multi-user.target
END
    systemctl enable --quiet --now "$1"
}

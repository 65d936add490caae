# A Kubernetes cluster inside the caller's namespaces: control plane, kube-proxy, CoreDNS, and a kubelet
# with containerd for each machine. The network has no uplink. Volumes are folders that every machine can mount.

tools=$cache/kubernetes
export PATH=$tools/bin:$tools/debian/usr/bin:$tools/debian/usr/sbin:$PATH
export LD_LIBRARY_PATH=$tools/debian/usr/lib/$(uname -m)-linux-gnu
control=10.99.0.1
machines=(1 2 3 4)
declare -A daemons

# pack_busybox NAME: makes an image of that name from Debian's busybox.
pack_busybox() {
	local dir=$(mktemp -dp "$work")
	install -D "$tools/debian/bin/busybox" "$dir/bin/find"
	ln -s find "$dir/bin/rm"
	tar -cf "$dir/layer.tar" -C "$dir" bin
	jq -n --arg arch "$(go env GOARCH)" --arg layer "sha256:$(sha256sum <"$dir/layer.tar" | cut -d' ' -f1)" \
		'{architecture: $arch, os: "linux", config: {Env: ["PATH=/bin"]}, rootfs: {type: "layers", diff_ids: [$layer]}}' >"$dir/config.json"
	jq -n --arg name "$1" '[{Config: "config.json", RepoTags: [$name], Layers: ["layer.tar"]}]' >"$dir/manifest.json"
	tar -cf "$work/busybox.image.tar" -C "$dir" manifest.json config.json layer.tar
}

daemon() {
	"${@:2}" >"$work/log/$1.log" 2>&1 &
	daemons[$1]=$!
	disown
}

# shield_host keeps the cluster from changing this machine. The kubelet writes these settings of the
# whole kernel unless they have its values already, so it is shown plain files in their place.
shield_host() {
	local setting file dir
	for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
		kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
		file=$(mktemp -p "$work")
		echo "${setting#*=}" >"$file"
		mount --bind "$file" "/proc/sys/${setting%=*}"
	done
	printf 'nameserver %s\nsearch cluster.local\noptions ndots:3\n' $control >"$work/resolv.conf"
	mount --bind "$work/resolv.conf" /etc/resolv.conf
	for dir in /run /var/lib /var/log; do mount -t tmpfs tmpfs $dir; done
	mount --make-rshared /
}

start_kubernetes() {
	mkdir "$work/log"
	shield_host
	ip link set lo up
	ip link add eth0 up type veth peer name unplugged
	ip link set unplugged up
	ip address add $control/24 dev eth0
	ip route add default dev eth0
	sysctl -qw net.ipv4.ip_forward=1
	start_control_plane
	for m in "${machines[@]}"; do start_machine "$m"; done
	create_volumes
	await 180 kubectl wait --for condition=Ready "${machines[@]/#/node/machine-}"
}

start_control_plane() {
	local pki=$work/pki
	local kubeadm=(--cert-dir "$pki" --apiserver-advertise-address $control --kubernetes-version "$(kubeadm version -o short)")
	kubeadm init phase certs all "${kubeadm[@]}" >/dev/null
	kubeadm init phase kubeconfig super-admin "${kubeadm[@]}" --kubeconfig-dir "$work" >/dev/null
	export KUBECONFIG=$work/super-admin.conf
	daemon etcd etcd --data-dir /run/etcd
	daemon apiserver kube-apiserver --advertise-address $control --etcd-servers http://127.0.0.1:2379 --authorization-mode RBAC \
		--service-cluster-ip-range 10.96.0.0/16 --feature-gates PodTopologyLabelsAdmission=true \
		--client-ca-file "$pki/ca.crt" --tls-cert-file "$pki/apiserver.crt" --tls-private-key-file "$pki/apiserver.key" \
		--kubelet-client-certificate "$pki/apiserver-kubelet-client.crt" --kubelet-client-key "$pki/apiserver-kubelet-client.key" \
		--kubelet-preferred-address-types InternalIP --service-account-issuer https://kubernetes.default.svc \
		--service-account-key-file "$pki/sa.pub" --service-account-signing-key-file "$pki/sa.key"
	await 180 kubectl get --raw /readyz
	daemon controllers kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
		--root-ca-file "$pki/ca.crt" --service-account-private-key-file "$pki/sa.key" --flex-volume-plugin-dir /run/flex
	daemon scheduler kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0
	# kube-proxy ends when its Node is deleted, so it has one of its own.
	kubectl create -f - <<<"{\"apiVersion\": \"v1\", \"kind\": \"Node\", \"metadata\": {\"name\": \"proxy\"},
		\"status\": {\"addresses\": [{\"type\": \"InternalIP\", \"address\": \"$control\"}]}}"
	# Without the last flag it resizes the connection table of the whole kernel.
	daemon proxy kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode nftables --hostname-override proxy --conntrack-max-per-core 0
	cat >"$work/Corefile" <<-EOF
		cluster.local {
		  bind $control
		  kubernetes {
		    kubeconfig $KUBECONFIG
		  }
		}
	EOF
	daemon dns coredns -conf "$work/Corefile"
}

start_machine() {
	local dir=$work/machine-$1 socket=/run/containerd-$1/socket address=10.99.0.1$1 controller image
	mkdir -p "$dir/cni"
	ip address add "$address/24" dev eth0
	for controller in $(findmnt -lnt cgroup -o TARGET); do mkdir "$controller/$cgroup-$1"; done
	cp /sys/fs/cgroup/cpuset/cpuset.{cpus,mems} "/sys/fs/cgroup/cpuset/$cgroup-$1"
	cat >"$dir/cni/pods.conflist" <<-EOF
		{"cniVersion": "1.0.0", "name": "pods-$1", "plugins": [{"type": "ptp",
		  "ipam": {"type": "host-local", "subnet": "10.244.$1.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
	EOF
	cat >"$dir/containerd.toml" <<-EOF
		version = 2
		disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
		[plugins."io.containerd.grpc.v1.cri"]
		sandbox_image = "tidal:pause"
		disable_apparmor = true
		restrict_oom_score_adj = true
		cni = {bin_dir = "$tools/lib/cni", conf_dir = "$dir/cni"}
	EOF
	daemon "containerd-$1" containerd --config "$dir/containerd.toml" --root "$dir/containerd" --state "${socket%/*}" --address "$socket"
	await 60 ctr -a "$socket" version
	for image in "$work"/*.image.tar; do ctr -a "$socket" -n k8s.io images import "$image" >/dev/null; done
	cat >"$dir/kubelet.yaml" <<-EOF
		apiVersion: kubelet.config.k8s.io/v1beta1
		kind: KubeletConfiguration
		address: $address
		healthzPort: 0
		authentication: {x509: {clientCAFile: $work/pki/ca.crt}}
		authorization: {mode: AlwaysAllow}
		containerRuntimeEndpoint: unix://$socket
		protectKernelDefaults: true
		cgroupRoot: /$cgroup-$1
		failCgroupV1: false
		failSwapOn: false
		clusterDNS: [$control]
		clusterDomain: cluster.local
		resolvConf: ""
		podLogsDir: $dir/logs
		volumePluginDir: /run/flex
		makeIPTablesUtilChains: false
		evictionHard: {nodefs.available: 1%}
		imageGCHighThresholdPercent: 100
	EOF
	daemon "kubelet-$1" kubelet --config "$dir/kubelet.yaml" --kubeconfig "$KUBECONFIG" --root-dir "$dir/kubelet" --cert-dir "$dir/pki" \
		--hostname-override "machine-$1" --node-ip "$address" --node-labels "topology.kubernetes.io/zone=zone-$1"
}

# create_volumes makes small file systems in memory: a node's ballast is a share of its volume.
create_volumes() {
	kubectl create -f - <<-EOF
		apiVersion: storage.k8s.io/v1
		kind: StorageClass
		metadata: {name: memory, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
		provisioner: kubernetes.io/no-provisioner
		allowVolumeExpansion: true
	EOF
	for n in {1..24}; do
		mkdir "$work/volume-$n"
		mount -t tmpfs -o size=1g,mode=755 tmpfs "$work/volume-$n"
		cat <<-EOF
			---
			apiVersion: v1
			kind: PersistentVolume
			metadata: {name: volume-$n}
			spec:
			  capacity: {storage: 20Gi}
			  storageClassName: memory
			  accessModes: [ReadWriteOnce]
			  local: {path: $work/volume-$n}
			  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}
		EOF
	done | kubectl create -f - >/dev/null
}

# power_off MACHINE: kills its kubelet, its containerd and its pods.
power_off() {
	local n=${1#machine-}
	kill -KILL "${daemons[kubelet-$n]}" "${daemons[containerd-$n]}" $(find "/sys/fs/cgroup/pids/$cgroup-$n" -name cgroup.procs -exec cat {} +)
}

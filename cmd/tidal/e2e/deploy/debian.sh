# Debian systems with systemd and sshd, each in its own namespaces on a copy of one clean root.
# Kernel settings are read-only in them, and their network is a bridge without an uplink.

declare -A booted # machine to the process of unshare
declare -A addresses=([node-a]=10.0.0.1 [node-b]=10.0.0.2 [node-c]=10.0.0.3 [operator]=10.0.0.9)

create_machines() {
	local name root other
	mount -t tmpfs tmpfs /run
	ip link add lan up type bridge
	machines=$(mktemp -dp "$work")
	for name in "${!addresses[@]}"; do
		root=$machines/$name
		mkdir "$root"{,.upper,.work}
		mount -t overlay overlay -o "lowerdir=$cache/${image:-debian},upperdir=$root.upper,workdir=$root.work" "$root"
		echo "$name" >"$root/etc/hostname"
		for other in "${!addresses[@]}"; do echo "${addresses[$other]} $other.example.com $other"; done >"$root/etc/hosts"
		: >"$root/etc/resolv.conf"
		ln -s /dev/null "$root/etc/systemd/system/timers.target"
		rm "$root/etc/systemd/system/multi-user.target.wants/haproxy.service"
		# The host key that debootstrap made serves as the operator's key too.
		install -Dm 600 "$root/etc/ssh/ssh_host_ed25519_key" "$root/root/.ssh/id_ed25519"
		cp "$root/etc/ssh/ssh_host_ed25519_key.pub" "$root/root/.ssh/authorized_keys"
		sed 's/^/*.example.com /' "$root/root/.ssh/authorized_keys" >"$root/root/.ssh/known_hosts"
		ip netns add "$name"
		ip link add "$name" up master lan type veth peer name eth0 netns "$name"
		ip -n "$name" address add "${addresses[$name]}/24" dev eth0
		ip -n "$name" link set eth0 up
		boot "$name"
	done
	trap '(($? == 0)) || print_journals' EXIT
}

# print_journals: prints what the services have logged last, because the machines are deleted when a scene fails.
print_journals() {
	local name
	for name in "${!booted[@]}"; do
		step "the journal of $name"
		on "$name" journalctl --unit 'tidal*' --unit etcd --unit patroni --lines 300 --output short-precise || true
	done
}

boot() {
	local group
	group=$(mktemp -dp "$cgroup")
	(
		echo "$BASHPID" >"$group/cgroup.procs"
		exec nsenter --net="/run/netns/$1" unshare --mount --pid --ipc --uts --cgroup --fork "$0" run_systemd "$machines/$1"
	) &
	booted[$1]=$!
	await 120 prints '^systemd$' ps -o comm= --ppid $!
	await 120 on "$1" systemctl is-active ssh
}

run_systemd() {
	local device
	cd "$1"
	mount -t proc proc proc
	mount --bind -o ro proc/sys proc/sys
	mount -t sysfs -o ro sysfs sys
	mount -t cgroup2 cgroup2 sys/fs/cgroup
	mount -t tmpfs -o mode=755 tmpfs dev
	for device in null zero full random urandom tty; do cp -a /dev/$device dev; done
	pivot_root . mnt
	hash -r
	umount --lazy /mnt
	exec env -i container=tidal-test setpriv --bounding-set=-sys_module,-sys_time,-sys_boot,-sys_rawio,-syslog,-audit_control,-audit_read /sbin/init
}

power_off() {
	kill -s RTMIN+4 "$(pgrep -P "${booted[$1]}")"
	wait "${booted[$1]}" || true
}

# on MACHINE COMMAND...: runs a command as root, in /root.
on() {
	nsenter --all --target "$(pgrep -P "${booted[$1]}")" env -iC /root HOME=/root LANG=C.UTF-8 PATH=/usr/sbin:/usr/bin "${@:2}"
}

# add_name MACHINE NAME: all machines resolve the name to that machine.
add_name() {
	local other
	for other in "${!addresses[@]}"; do echo "${addresses[$1]} $2" >>"$machines/$other/etc/hosts"; done
}

# offer_patch MACHINE SCRIPT: the machine's only source of packages is a folder with version 2 of an installed package.
offer_patch() {
	local root=$machines/$1 version
	mkdir -p "$root/srv/patch/DEBIAN"
	for version in 1 2; do
		printf 'Package: patched\nVersion: %s\nArchitecture: all\nMaintainer: test\nDescription: test\n' $version >"$root/srv/patch/DEBIAN/control"
		dpkg-deb --build "$root/srv/patch" "$root/srv/$version.deb"
		printf '#!/bin/sh\n%s\n' "$2" | install /dev/stdin "$root/srv/patch/DEBIAN/postinst"
	done
	echo 'deb [trusted=yes] file:/srv ./' >"$root/etc/apt/sources.list"
	on "$1" sh -ec 'cd /srv; dpkg --install 1.deb; rm 1.deb; dpkg-scanpackages . >Packages'
}

# boot_during COMMAND...: boots each machine that goes down while the command runs. The one in `slow` is off for two minutes.
boot_during() {
	local command n
	"$@" &
	command=$!
	while kill -0 $command 2>/dev/null; do
		sleep 1
		for n in node-{a,b,c}; do
			if kill -0 "${booted[$n]}" 2>/dev/null; then continue; fi
			step "$n is off"
			ip link set $n down
			if [ $n = "${slow:-}" ]; then sleep 120; fi
			ip link set $n up
			boot $n
		done
	done
	wait $command
}

# create_machines_for_reboots: ssh must reach only the machines of this test, and they must be unable to reboot the kernel.
create_machines_for_reboots() {
	local n
	(($$ == 1)) && [ -z "$(ip -o link show up)" ] || fail 'the scene needs namespaces of its own'
	create_machines
	for n in node-{a,b,c}; do
		(((0x$(on operator ssh $n.example.com grep CapBnd /proc/self/status | cut -f2) >> 22 & 1) == 0)) || fail "$n has CAP_SYS_BOOT"
		on $n touch /run/first-boot
	done
}

# create_workspace: makes the folder `work` and a cgroup, and removes both with all machines when the script ends.
create_workspace() {
	((EUID == 0)) || fail 'needs root, for namespaces'
	work=$(mktemp -d)
	cgroup=$(mktemp -d "$(findmnt -fnt cgroup2 -o TARGET)$(sed -n 's/^0:://p' /proc/self/cgroup)/tidal-server-XXXX")
	export work cgroup
	trap 'end_namespaces "$cgroup"; rm -rf "$work"; find "$cgroup" -depth -type d -delete' EXIT
}

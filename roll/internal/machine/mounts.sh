# This script lists the file systems that a machine has mounted. It runs as root, and changes nothing.
# It prints "mount TARGET TYPE OPTIONS" for each, and "fstab TARGET OPTIONS" for each line of that file. findmnt writes a
# space in a name as \x20. If the first argument is "units", it also prints "unit TARGET" for each one that systemd knows
# to come with the boot.

mounts=$(findmnt --kernel --raw --noheadings --output TARGET,FSTYPE,VFS-OPTIONS) || exit 2

# A host of containers has thousands of these, which would not fit into an answer.
mounts=$(printf '%s\n' "$mounts" | grep -vE '^/(proc|sys|dev|run)/|^[^ ]* (overlay|nsfs|squashfs) |[0-9a-f]{32}|/kubelet/(pods|plugins)/')
printf '%s\n' "$mounts" | sed 's/^/mount /'
[ "$1" = units ] || exit 10

findmnt --fstab --raw --noheadings --output TARGET,OPTIONS | sed 's/^/fstab /'

property() { systemctl show --property="$1" --value -- "$2" 2>/dev/null; }
end_of_boot=$(property ActiveEnterTimestampMonotonic multi-user.target)
[ "${end_of_boot:-0}" -gt 0 ] 2>/dev/null || { echo "systemd does not tell when the boot has ended"; exit 2; }

comes_with_boot() {
	# systemd keeps the unit of a line that was removed from the file, until it is reloaded.
	[ "$(property SourcePath "$1")" != /etc/fstab ] || return 1

	# An initramfs, ZFS, a script or the host of a container has mounted it during this boot, and will do so again.
	mounted_at=$(property ActiveEnterTimestampMonotonic "$1")
	if [ "${mounted_at:-0}" -le "$end_of_boot" ]; then return 0; fi

	case $(property UnitFileState "$1") in enabled | generated | static) return 0 ;; *) return 1 ;; esac
}

printf '%s\n' "$mounts" | while read -r target _; do
	if comes_with_boot "$(env printf %b "$target")"; then printf 'unit %s\n' "$target"; fi
done
exit 10

# This script runs one stage of a patch as root, and exits with the package manager's code. Its arguments are the stage
# (download or install), the age of the roll in seconds, and the units that no package may restart. The variable
# dnf_definition has the text of the function strict_dnf.
#
# The package manager runs in a job of its own, because it must outlive this login. The script only waits for it.
stage=$1 age=$2
shift 2

umask 022
mkdir -p "$patch_folder" && cd "$patch_folder" || exit 2
exec 9>lock
if ! flock -w 1 9; then
	echo 'tidal: an earlier patch is still running'
	exit 75
fi

report_result() {
	code=$(cat result 2>/dev/null)
	rm -f result unreported
	[ "$code" = 0 ] || cp log failed.log
	tail -n 25 log
	[ -n "$code" ] || echo "E: the patch was killed, or the disk of $patch_folder is full"
	exit "${code:-2}"
}

# An installation of this roll may have failed while nobody was waiting for it.
if [ -e unreported ] && [ "$(cat result 2>/dev/null)" != 0 ] && [ "$(($(date +%s) - $(date -r log +%s)))" -le "$age" ]; then
	report_result
fi
rm -f result unreported

# Debian's packages find systemctl and deb-systemd-invoke in their PATH. This stand-in leaves the roll's units out of
# each stop and restart, and notes that the unit is due for one. Unlike a file policy-rc.d, it affects only this job,
# so it cannot block a later start.
mkdir -p bin
cat >bin/systemctl <<'END'
#!/bin/sh
own_folder=${0%/*}
PATH=$(echo "$PATH" | sed "s|$own_folder:||g")
stops= has_other_unit= has_left_out=

# is_protected PATTERN
is_protected() {
	for protected in $TIDAL_PROTECTED_UNITS; do
		protected=${protected%.service}
		case $protected.service in $1 | $1.service) return 0 ;; esac
		case $protected.socket in $1) return 0 ;; esac
	done
	return 1
}

for argument; do
	shift
	case $stops:$argument in
	:stop | :restart | :try-restart | :condrestart | :*reload-or*-restart | :force-reload) stops=yes ;;
	yes:-*) ;;
	yes:*)
		if is_protected "$argument"; then
			invocation=$(systemctl show --property=InvocationID --value -- "$protected")
			[ -z "$invocation" ] || echo "$invocation ${DPKG_MAINTSCRIPT_PACKAGE:-unknown}" >>"${own_folder%/bin}/held-back"
			echo "tidal: the roll restarts $protected itself" >&2
			has_left_out=yes
			continue
		fi
		has_other_unit=yes
		;;
	esac
	set -- "$@" "$argument"
done
[ -z "$has_left_out" ] || [ -n "$has_other_unit" ] || exit 0
exec "${0##*/}" "$@"
END
chmod 755 bin/systemctl
ln -sf systemctl bin/deb-systemd-invoke

# The job keeps the lock. Its children do not, because one of them may start a daemon.
printf %s "$dnf_definition" >job
cat >>job <<'END' || rm -f job
folder=$1 manager=$2 stage=$3
cd /

with_apt() {
	export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
	eval "$(apt-config shell PATH DPkg::Path 2>/dev/null)"
	set -- -y -o DPkg::Lock::Timeout=0 -o Dpkg::Options::=--force-confold --with-new-pkgs
	case $stage in
	download) "$apt" update -o APT::Update::Error-Mode=any && "$apt" "$@" --download-only upgrade ;;
	install) PATH=$folder/bin:$PATH "$apt" "$@" -o "DPkg::Path=$folder/bin:$PATH" upgrade ;;
	esac
}

with_dnf() {
	case $stage in
	download) strict_dnf upgrade -y --refresh --downloadonly ;;
	install) strict_dnf upgrade -y ;;
	esac
}

apt=$(command -v apt-get)
("with_$manager") 9>&-
echo $? >"$folder/result"
END

if [ ! -s job ] || [ ! -s bin/systemctl ]; then
	echo "E: the disk of $patch_folder is full"
	exit 2
fi

# A package may know a unit by another name than the recipe does, as with redis and redis-server.
for unit; do
	set -- "$@" $(systemctl show --property=Names --value -- "$unit" 2>/dev/null)
done

manager=dnf
if uses_apt; then manager=apt; fi

# systemd may kill all processes of a login when it ends, unless they are in a scope of their own.
scope='systemd-run --quiet --scope --collect --description=tidal-patch'
{ [ -d /run/systemd/system ] && $scope true 2>/dev/null; } || scope=

if [ "$stage" = install ]; then : >unreported; fi
echo 'tidal: the patch has begun'
TIDAL_PROTECTED_UNITS="$*" setsid --wait $scope sh job "$patch_folder" "$manager" "$stage" </dev/null >log 2>&1 &
job=$!
exec 9>&-
wait "$job"

# This fails if the login has ended meanwhile, so that the result waits for the next one.
echo 'tidal: the patch has ended' || exit 2
report_result

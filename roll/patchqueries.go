package roll

import (
	"context"
	"errors"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"
)

// This file asks a machine over ssh what a patch would do, and what it has done.

// The scripts answer with these exit codes, because sudo and the package managers also exit with 1 when
// they fail.
const (
	exitYes = 10
	exitNo  = 11
)

// patchQueryLimit allows for the download of the package lists.
const patchQueryLimit = 10 * time.Minute

// pendingUpgradesScript asks whether a patch would change any package.
const pendingUpgradesScript = `
if command -v apt-get >/dev/null; then
	apt-get -qq update -o APT::Update::Error-Mode=any >/dev/null || exit 2
	steps=$(apt-get --simulate --with-new-pkgs upgrade) || exit 2
	echo "$steps" | grep -qE '^(Inst|Conf) ' && exit 10
	exit 11
fi
dnf -q --refresh check-update >/dev/null
case $? in 100) exit 10 ;; 0) exit 11 ;; *) exit 2 ;; esac`

// upgradedPackagesScript prints the packages that were installed in the last $1 seconds, as NAME VERSION.
// It takes an age instead of a time, because the machine's clock may differ from the operator's.
const upgradedPackagesScript = `
since=$(($(date +%s) - $1))
if command -v dpkg-query >/dev/null; then
	lists=$(find /var/lib/dpkg/info -name '*.list' -newermt "@$since" -printf '%f\n') || exit 2
	echo "$lists" | sed -n 's/[.]list$//p' | xargs -r dpkg-query --show --showformat='${Package} ${Version}\n' || exit 2
	exit 10
fi
all=$(rpm -qa --queryformat '%{INSTALLTIME} %{NAME} %{VERSION}-%{RELEASE}\n') || exit 2
echo "$all" | while read -r installed package; do [ "$installed" -lt "$since" ] || echo "$package"; done
exit 10`

// replacedFileScript prints a program or library that a process of the systemd unit $1 runs, and that has
// been replaced on disk. Python maps no file for its modules, so for such a service, as Patroni is, it also
// looks for a script or any module that is newer than the start of the unit. The modules are those of the
// system, and those of the script's virtual environment.
const replacedFileScript = `
property() { TZ=UTC systemctl show --property="$1" --value -- "$unit"; }
unit=$1
group=$(property ControlGroup) || exit 2
[ -n "$group" ] || { echo "the unit $unit does not run"; exit 2; }
maps=$(grep -lsF ":$group" /proc/[0-9]*/cgroup | sed 's/cgroup$/maps/')
mapped=$(echo "$maps" | xargs -r grep -hs '^[^ ]* ..x. ' | sed -n 's|^[^/]* \([0-9][0-9]*\)  *\(/.*\)|\1 \2|p' | sort -u)
[ -n "$mapped" ] || { echo "the processes of $unit cannot be read"; exit 2; }
file=$(echo "$mapped" | while read -r inode path; do
	case $path in
	/memfd:* | /dev/* | /tmp/* | /var/tmp/* | /run/* | /SYSV*) ;;
	*' (deleted)') echo "${path% (deleted)}" ;;
	*) [ ! -e "$path" ] || [ "$(stat -Lc %i "$path")" = "$inode" ] || echo "$path" ;;
	esac
done | head -n 1)
main=$(property MainPID)
if [ -z "$file" ] && readlink "/proc/$main/exe" | grep -q 'python[^/]*$'; then
	started=$(property ExecMainStartTimestamp) || exit 2
	script=$(tr '\0' '\n' <"/proc/$main/cmdline" | sed 1d | grep -m 1 '^[^-]')
	file=$(find -H "${script:-/nonexistent}" -maxdepth 0 -type f -perm /111 -newerct "$started" 2>/dev/null
		find /usr/lib*/python3* /usr/local/lib*/python3* "${script%/bin/*}"/lib*/python3* -name '*.py' -newerct "$started" -print -quit 2>/dev/null)
fi
[ -n "$file" ] || exit 11
echo "$file" | head -n 1
exit 10`

// askScript runs a script as root on the machine of node n. It returns the answer, and the output of a yes.
func askScript(ctx context.Context, n Node, script string, arguments ...string) (isYes bool, output string, _ error) {
	remote := Verbatim(slices.Concat([]string{"sh", "-c", strings.TrimSpace(script), "sh"}, arguments))
	login, err := expandCommand(sshAsRoot, n)
	if err != nil {
		return false, "", err
	}

	output, err = Process{Argv: []string{"/bin/sh", "-c", login + quoted(remote)}, Limit: patchQueryLimit}.Run(ctx)
	failed, hasFailed := errors.AsType[*CommandError](err)
	if !hasFailed {
		return false, "", errors.New("its machine has not run the question, as with a forced command of ssh")
	}
	ended, hasExited := errors.AsType[*exec.ExitError](failed.Err)
	if !hasExited || (ended.ExitCode() != exitYes && ended.ExitCode() != exitNo) {
		return false, "", errors.New(journalText(failed.Exit(), outputShown))
	}
	return ended.ExitCode() == exitYes, strings.TrimSpace(output), nil
}

// upgradedPackages returns the packages that the machine of node n has installed since a time.
func upgradedPackages(ctx context.Context, n Node, since time.Time) ([]string, error) {
	age := strconv.Itoa(int(time.Since(since).Seconds()))
	_, output, err := askScript(ctx, n, upgradedPackagesScript, age)
	if err != nil || output == "" {
		return nil, err
	}
	return slices.Compact(slices.Sorted(slices.Values(strings.Split(output, "\n")))), nil
}

// replacedFile returns a file that the service of node n still runs although it was replaced, or "".
func (r *Runner) replacedFile(ctx context.Context, n Node) (string, error) {
	unit := ""
	if r.Service != nil {
		unit = r.Service.Unit(n.ID)
	}
	if unit == "" {
		return "", errors.New("the recipe names no systemd unit that its restart would restart")
	}
	_, file, err := askScript(ctx, n, replacedFileScript, unit)
	return journalText(LastLine(file), outputShown), err
}

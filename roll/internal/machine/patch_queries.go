package machine

import (
	"context"
	_ "embed" // for the script
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/shelltext"
)

// This file asks a machine what a patch would do, and what it has done.

// pendingUpgradesScript asks whether a patch would change any package. A patch whose result nobody has seen counts too. If
// the package manager fails, the answer is yes, with its output.
const pendingUpgradesScript = `
if is_patching || [ -e "$patch_folder/unreported" ]; then exit 10; fi
fail() { printf 'it has failed\n%s\n' "$said"; exit 10; }
if uses_apt; then
	said=$(apt-get -qq update -o APT::Update::Error-Mode=any 2>&1 && apt-get -qq check 2>&1) || fail
	said=$(apt-get --simulate --with-new-pkgs upgrade 2>&1) || fail
	echo "$said" | grep -qE '^(Inst|Conf) ' && exit 10
	exit 11
fi
said=$(strict_dnf check-update -q --refresh 2>&1)
case $? in 100) exit 10 ;; 0) exit 11 ;; *) fail ;; esac`

// keptBackScript prints the packages whose upgrades apt leaves out, for example because they would remove another package.
// It omits what is meant to wait: packages on hold, and upgrades that the distribution has not phased in for this machine
// yet. Older releases of apt list those as kept back, so the simulation includes them. dnf fails instead, unless it was
// told to exclude a package.
const keptBackScript = `
uses_apt || exit 11
steps=$(LC_ALL=C apt-get --simulate --with-new-pkgs -o APT::Get::Always-Include-Phased-Updates=true upgrade) || exit 2
held=$(apt-mark showhold) || exit 2
echo "$steps" | awk '/^[^ ]/ { is_left_out = /kept back:$/; next } is_left_out { for (i = 1; i <= NF; i++) print $i }' | grep -vxF -e "$held"
exit 10`

// upgradedPackagesScript prints the packages that were installed in the last $1 seconds, as NAME VERSION.
// It takes an age instead of a time, because the machine's clock may differ from the operator's. rpm lists each key
// that it has imported as a package.
const upgradedPackagesScript = `
since=$(($(date +%s) - $1))
if uses_apt; then
	lists=$(find /var/lib/dpkg/info -name '*.list' -newermt "@$since" -printf '%f\n') || exit 2
	echo "$lists" | sed -n 's/[.]list$//p' | xargs -r dpkg-query --show --showformat='${Package} ${Version}\n' || exit 2
	exit 10
fi
all=$(rpm -qa --queryformat '%{INSTALLTIME} %{NAME} %{VERSION}-%{RELEASE}\n') || exit 2
echo "$all" | awk -v since="$since" '$1 >= since && $2 != "gpg-pubkey" { print $2, $3 }'
exit 10`

// automaticUpdatesScript prints the timer that installs updates by itself. The timers of dnf-automatic only download,
// unless their name or their files say otherwise. dnf 5 reads these files in this order, and the last value counts.
const automaticUpdatesScript = `
is_on() { systemctl is-active --quiet "$1" 2>/dev/null; }
if uses_apt; then
	enabled=1 interval=0
	eval "$(apt-config shell enabled APT::Periodic::Enable interval APT::Periodic::Unattended-Upgrade 2>/dev/null)"
	[ "$enabled" != 0 ] && [ "$interval" != 0 ] && command -v unattended-upgrade >/dev/null || exit 11
	timers=apt-daily-upgrade.timer
else
	timers=dnf-automatic-install.timer
	applies() { grep -hsE '^[[:space:]]*apply_updates[[:space:]]*=' "$@" | tail -n 1 | grep -qiE '=[[:space:]]*(yes|true|on|1)'; }
	export LC_ALL=C
	files='/usr/share/dnf5/dnf5-plugins/automatic.conf /usr/share/dnf5/dnf5-plugins/automatic.conf.d/*.conf
		/etc/dnf/dnf5-plugins/automatic.conf /etc/dnf/automatic.conf /etc/dnf/automatic.conf.d/*.conf'
	applies $files && timers="$timers dnf5-automatic.timer dnf-automatic.timer"
fi
for timer in $timers; do
	if is_on "$timer"; then echo "$timer"; exit 10; fi
done
exit 11`

//go:embed replaced_files.sh
var replacedFileDefinitions string

func (m Machine) askAboutPackages(ctx context.Context, script string, arguments ...string) (isYes bool, output string, _ error) {
	return m.askScript(ctx, packageDefinitions+script, arguments...)
}

// ErrPackageManagerFails is a part of the error of HasPendingUpgrades if a patch would certainly fail, for example because
// a repository cannot be reached.
var ErrPackageManagerFails = errors.New("its package manager fails")

// HasPendingUpgrades reports whether a patch would change any package. The answer is yes while another package manager is
// at work.
func (m Machine) HasPendingUpgrades(ctx context.Context) (bool, error) {
	hasUpgrades, failure, err := m.askAboutPackages(ctx, pendingUpgradesScript)
	if errors.Is(err, errLoginShell) {
		return false, fmt.Errorf("%w: %w", ErrPackageManagerFails, err)
	}
	if failure != "" && !isAboutLock(failure) {
		return false, fmt.Errorf("%w: %s", ErrPackageManagerFails, CauseOfFailure(failure))
	}
	return hasUpgrades, err
}

// KeptBackPackages returns the sorted names of the packages that are not on hold, and have an upgrade which a patch does
// not install.
func (m Machine) KeptBackPackages(ctx context.Context) ([]string, error) {
	_, output, err := m.askAboutPackages(ctx, keptBackScript)
	return sortedLines(output), err
}

// IsPatching reports whether a patch of tidal's is running on the machine.
func (m Machine) IsPatching(ctx context.Context) (bool, error) {
	isPatching, _, err := m.askAboutPackages(ctx, "if is_patching; then exit 10; else exit 11; fi")
	return isPatching, err
}

// TimerOfAutomaticUpdates returns the systemd timer with which the machine installs updates by itself, or "".
func (m Machine) TimerOfAutomaticUpdates(ctx context.Context) (string, error) {
	_, timer, err := m.askAboutPackages(ctx, automaticUpdatesScript)
	return timer, err
}

// PackagesInstalledSince returns the packages that the machine has installed since a time. They are sorted, and
// each has the form "NAME VERSION".
func (m Machine) PackagesInstalledSince(ctx context.Context, since time.Time) ([]string, error) {
	ageInSeconds := int(time.Since(since).Seconds())
	_, output, err := m.askAboutPackages(ctx, upgradedPackagesScript, strconv.Itoa(ageInSeconds))
	return sortedLines(output), err
}

// ReplacedFile returns a file that a systemd unit still runs although it was replaced, or "". If a package has asked
// for the unit's restart for another reason, the result is "package NAME".
func (m Machine) ReplacedFile(ctx context.Context, unit string) (string, error) {
	_, file, err := m.askAboutPackages(ctx, replacedFileDefinitions+`look_at_unit "$1"`, unit)
	return file, err
}

// ServicesWithReplacedFiles returns the sorted units of all services that run a replaced program or library.
func (m Machine) ServicesWithReplacedFiles(ctx context.Context) ([]string, error) {
	_, output, err := m.askAboutPackages(ctx, replacedFileDefinitions+"look_at_all_units")
	return sortedLines(output), err
}

func sortedLines(text string) []string {
	if text == "" {
		return nil
	}
	return slices.Compact(slices.Sorted(strings.SplitSeq(text, "\n")))
}

// comingVersionScript prints the version of the program that the unit $1 will run after its next start. The name of the
// program must match one of the patterns in $2. If $3 is true, an upgrade that the package manager has in its lists counts as
// installed. The program is asked as the user that runs it, because that user may be able to change it.
const comingVersionScript = `
pid=$(systemctl show --property=MainPID --value -- "$1") || exit 2
program=$(readlink "/proc/${pid:-0}/exe" | sed -E 's/(;[0-9a-f]+|[.]dpkg-new)? [(]deleted[)]$//')
set -f
is_server=
for pattern in $2; do
	case ${program##*/} in $pattern) is_server=yes ;; esac
done
[ -n "$is_server" ] || { echo "the main process of the unit $1 is not the server itself"; exit 2; }

version=
if [ "$3" = true ] && uses_apt; then
	package=$(dpkg-query --search "$program" 2>/dev/null | sed -n '1s/[:,].*//p')
	version=$(apt-get --simulate --with-new-pkgs upgrade 2>/dev/null | sed -n "s/^Inst ${package:-no-package} \[[^]]*\] (\([0-9]*:\)\{0,1\}\([^ ]*\).*/\2/p")
elif [ "$3" = true ] && package=$(rpm -qf --queryformat '%{NAME}' "$program"); then
	version=$(dnf repoquery -q --cacheonly --upgrades --latest-limit=1 --queryformat '%{version}\n' "$package" 2>/dev/null)
fi
if [ -z "$version" ]; then
	version=$(setpriv --reuid="$(stat -c %u "/proc/$pid")" --regid="$(stat -c %g "/proc/$pid")" --clear-groups "$program" --version) || exit 2
fi
echo "$version"
exit 10`

// ComingVersion returns the version that the node's unit will run after its next start, such as "3.6.5". programPatterns
// has patterns of the shell for the server's file name, separated by spaces. With includesUpgrades, the answer holds for the time after a
// patch, as far as the machine's lists of packages are up to date.
func (m Machine) ComingVersion(ctx context.Context, programPatterns string, includesUpgrades bool) (string, error) {
	if err := m.checkHasUnit(); err != nil {
		return "", err
	}

	script := packageDefinitions + comingVersionScript
	_, output, err := m.askScriptWithin(ctx, quickScriptLimit, script, m.unit, programPatterns, strconv.FormatBool(includesUpgrades))
	if err != nil {
		return "", err
	}

	version := regexp.MustCompile(`\d+\.\d+\.\d+`).FindString(output)
	if version == "" {
		return "", errors.New("the server's program tells no version")
	}
	return version, nil
}

// RebootCommand reboots a machine. RebootError interprets its error.
const RebootCommand = sshAsRoot + "systemctl reboot"

// usesApt is a condition of the shell. Either family of distributions offers the other's package manager as a tool,
// which then manages nothing.
const usesApt = `command -v apt-get >/dev/null && { ! command -v dnf >/dev/null || test -s /var/lib/dpkg/status; }`

// rebootRequiredScript runs on the machine. It answers with the exit codes 10 for yes and 11 for
// no, because sudo and dnf also exit with 1 when they fail.
//
// Debian marks a new kernel in /run/reboot-required only if a package such as unattended-upgrades
// is installed, so the script also looks for a kernel that was installed after the boot.
const rebootRequiredScript = `if ` + usesApt + `; then ` +
	`test -e /run/reboot-required && exit 10; ` +
	`booted=$(TZ=UTC systemctl show --property=UserspaceTimestamp --value) || exit 2; ` +
	`kernels=$(find /boot -maxdepth 1 -name "vmlinu*" -type f -newerct "$booted") || exit 2; ` +
	`test -n "$kernels" && exit 10; exit 11; fi; ` +
	`answer=$(LC_ALL=C dnf needs-restarting -r) && exit 11; ` +
	`case $answer in *"Reboot is required"*) exit 10;; esac; echo "$answer"; exit 2`

// RebootRequiredCommand returns a command that exits with 0 if a machine needs a reboot, and with 1 if it needs
// none. Any other exit code is a failure.
func RebootRequiredCommand() string {
	remoteCommand := "sh -c " + shelltext.QuoteAlways(rebootRequiredScript)
	return sshAsRoot + shelltext.QuoteAlways(remoteCommand) +
		`; case $? in 10) exit 0;; 11) exit 1;; 255) exit 255;; *) exit 2;; esac`
}

// RebootError interprets the error of RebootCommand. If sudo or systemctl refused with exit code
// 1, or if ssh could not log in, the machine was not rebooted, and the result has the code
// api.CodeCheckFailed. A session that breaks off is the usual end of a reboot, so the result is
// then nil.
func RebootError(err error) error {
	ended, ok := errors.AsType[*exec.ExitError](err)
	if !ok {
		return err
	}

	noLogin := regexp.MustCompile(`ssh: (connect to host|Could not resolve)|Permission denied \(|Host key verification failed|` +
		`kex_exchange_identification|banner exchange|Connection (closed|reset) by \S+ port`)
	if ended.ExitCode() == 1 || noLogin.MatchString(err.Error()) {
		return &api.Error{Code: api.CodeCheckFailed, Message: err.Error()}
	}

	brokenOff := regexp.MustCompile(`closed by remote host|Read from remote host|client_loop: send disconnect|Timeout, server \S+ not responding`)
	if brokenOff.MatchString(err.Error()) {
		return nil
	}
	return err
}

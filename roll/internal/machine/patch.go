package machine

import (
	"context"
	_ "embed" // for the script
	"errors"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"time"

	"tidal/node/kit/clip"
	"tidal/node/kit/shelltext"
	"tidal/node/kit/sleep"
	"tidal/roll/remote"
)

// PatchCommand says in one line what Patch does, and identifies the preset in plans. Patch itself runs patch.sh.
const PatchCommand = sshAsRoot + `"sh -ec 'command -v apt-get >/dev/null || exec dnf -y upgrade; ` +
	`export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1; apt-get update -o APT::Update::Error-Mode=any; ` +
	`apt-get -y -o DPkg::Lock::Timeout=600 -o Dpkg::Options::=--force-confold --with-new-pkgs upgrade'"`

// packageDefinitions precedes each script that deals with packages. Its folder has the lock, the log and the result of
// the latest patch. Nothing in it affects the machine's services.
const packageDefinitions = `patch_folder=/var/lib/tidal-patch
uses_apt() { ` + usesApt + `; }
is_patching() { [ -e "$patch_folder/lock" ] && ! flock -n "$patch_folder/lock" true; }
` + dnfDefinition

// dnfDefinition runs dnf so that it fails if it cannot reach a repository, or if another package manager is at work. dnf 5
// ignores exit_on_lock and would wait without an end, so its lock is looked for first. tidal recognises a lock by the
// English messages.
const dnfDefinition = `strict_dnf() {
	if lslocks --noheadings --raw --output PATH | grep -q '/system-repo[.]lock$'; then
		echo 'Failed to obtain lock: another process uses the system repository'
		return 1
	fi
	LANGUAGE=C LC_MESSAGES=C dnf "$@" --setopt=exit_on_lock=True '--setopt=*.skip_if_unavailable=False'
}
`

//go:embed patch.sh
var patchScript string

// patch.sh prints these lines.
const (
	patchHasBegun       = "tidal: the patch has begun"
	patchIsStillRunning = "tidal: an earlier patch is still running"
)

const (
	// leastPatchLimit is the shortest time for which tidal waits for a package manager that is at work.
	leastPatchLimit   = time.Hour
	lockPatience      = 10 * time.Minute
	reconnectPatience = 2 * time.Minute
	obstacleInterval  = 5 * time.Second
)

// LogOfFailedPatch is the file on the machine that keeps the whole output of the latest failure.
const LogOfFailedPatch = "/var/lib/tidal-patch/failed.log"

// ErrPatchUnseen is a part of the error of Patch if the patch may still be running on the machine.
var ErrPatchUnseen = errors.New("the patch goes on without tidal")

// PatchOptions connects a patch with the roll that makes it. All functions must be set.
type PatchOptions struct {
	// Limit is the timeout of each stage. Less than an hour counts as an hour.
	Limit time.Duration
	// RollBegan tells the result that an earlier run of the roll has missed from that of another roll.
	RollBegan time.Time
	// ProtectedUnits are the systemd units that no package may restart. Only apt permits that.
	ProtectedUnits []string

	// OnStart is called before the first attempt.
	OnStart func()
	// OnWait is called before each wait, with the words that follow "waiting for".
	OnWait func(what string)
	// CheckStop is called after each wait. Its error ends the patch.
	CheckStop func(ctx context.Context) error
	// BeforeInstall is called when the packages have been downloaded, and again after each wait. Its error ends the patch.
	BeforeInstall func(ctx context.Context) error
}

// obstacle is a cause of a failed attempt that may pass by itself.
type obstacle struct {
	what     string
	patience time.Duration
	// hidesPatch is set if the package manager may be at work meanwhile.
	hidesPatch bool
}

// Patch downloads the machine's upgrades, and then installs them. It waits for another package manager, and for a patch
// that an earlier run has left behind. An attempt that has begun is awaited even if ctx ends. If a stage fails, the error
// wraps that of the Shell.
func (m Machine) Patch(ctx context.Context, options PatchOptions) error {
	if _, err := m.fill(m.asRoot); err != nil {
		return err
	}
	options.OnStart()

	hasBegun := false
	firstMet := map[obstacle]time.Time{}
	for {
		result, err := m.downloadAndInstall(ctx, &options, &hasBegun)
		if err != nil || result.Err == nil {
			return err
		}

		met, isPassing := obstacleIn(result, hasBegun, options.Limit)
		if _, isKnown := firstMet[met]; !isKnown {
			firstMet = map[obstacle]time.Time{met: time.Now()}
		}

		failure := result.Err
		if met.hidesPatch {
			failure = errors.Join(failure, ErrPatchUnseen)
		}
		if !isPassing || time.Since(firstMet[met]) > met.patience {
			return failure
		}

		options.OnWait(met.what)
		if !sleep.For(ctx, obstacleInterval) {
			return failure
		}
		if err = options.CheckStop(ctx); err != nil {
			return err
		}
	}
}

// downloadAndInstall returns the result of the last stage that it has run. It sets hasBegun once the machine is known to
// have started a package manager.
func (m Machine) downloadAndInstall(ctx context.Context, options *PatchOptions, hasBegun *bool) (Result, error) {
	script := packageDefinitions + "dnf_definition=" + shelltext.QuoteAlways(dnfDefinition) + "\n" + patchScript

	runStage := func(stage string) (Result, error) {
		ageInSeconds := int(time.Since(options.RollBegan).Seconds())
		arguments := append([]string{stage, strconv.Itoa(ageInSeconds)}, options.ProtectedUnits...)
		line, err := m.scriptLine(script, arguments)
		if err != nil {
			return Result{}, err
		}

		result := m.shell.Run(context.WithoutCancel(ctx), line, max(options.Limit, leastPatchLimit))
		*hasBegun = *hasBegun || strings.Contains(result.Stdout, patchHasBegun) || strings.Contains(result.Stdout, patchIsStillRunning)
		return result, nil
	}

	result, err := runStage("download")
	if err != nil || result.Err != nil {
		return result, err
	}
	if err = options.BeforeInstall(ctx); err != nil {
		return Result{}, err
	}
	return runStage("install")
}

// obstacleIn reads the result of a failed stage.
func obstacleIn(result Result, hasBegun bool, limit time.Duration) (met obstacle, isPassing bool) {
	_, hasExited := errors.AsType[*exec.ExitError](result.Err)

	switch {
	case strings.Contains(result.Stdout, patchIsStillRunning):
		return obstacle{what: "the patch that is still running on its machine", patience: max(limit, leastPatchLimit), hidesPatch: true}, true
	case hasBegun && remote.ExitCodeOf(result.Err) == remote.ExitOfSSH:
		return obstacle{what: "ssh to reach its machine again; the patch goes on there", patience: reconnectPatience, hidesPatch: true}, true
	case isAboutLock(result.FailureOutput):
		return obstacle{what: "another package manager on its machine to release its lock", patience: lockPatience}, true
	}
	return obstacle{hidesPatch: hasBegun && !hasExited}, false
}

// isAboutLock reports whether a package manager has failed because another one is at work. apt exits with 100 for every
// error, so only the path of a lock shows that, in every language. The other texts are those of dnf 4, of dnf 5 and of rpm.
func isAboutLock(output string) bool {
	return regexp.MustCompile(`/var/(lib/apt/lists|lib/dpkg|cache/apt/archives)/lock|` +
		`already locked by|Failed to obtain (rpm transaction )?lock|can't create transaction lock`).MatchString(output)
}

// CauseOfFailure returns the first errors in the output of a package manager in one line, or else its last line.
func CauseOfFailure(output string) string {
	const mostErrors, mostBytes = 3, 200
	errorLine := regexp.MustCompile(`(?m)^(E: |Error: |error: |dpkg: (error|unrecoverable)| installed .* returned error).*`)

	causes := errorLine.FindAllString(output, mostErrors)
	if len(causes) == 0 {
		causes = []string{shelltext.LastLine(output)}
	}
	for i, cause := range causes {
		causes[i] = clip.To(strings.TrimSpace(cause), mostBytes)
	}
	return strings.Join(causes, " ")
}

package machine

import (
	"context"
	_ "embed" // for the script
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// This file deals with tidal's own systemd unit.

// RestartUnitCommand restarts the unit tidal.
const RestartUnitCommand = sshAsUser + "sudo systemctl restart tidal"

const (
	systemdQueryLimit = 20 * time.Second
	forEver           = time.Duration(1<<63 - 1)
)

// UnitState is systemd's word for the state of the unit tidal, such as "masked" or "disabled".
type UnitState struct {
	Word string
	// PreventsStart is set if systemd would not start the unit in this state.
	PreventsStart bool
}

// UnitLoadState tells whether systemd can start the unit tidal at all.
func (m Machine) UnitLoadState(ctx context.Context) (UnitState, error) {
	// `systemctl show` succeeds for any name, so only this property tells whether the unit exists.
	word, err := m.unitProperty(ctx, "LoadState", `loaded|not-found|masked|bad-setting|error|stub|merged`)
	if err != nil {
		return UnitState{}, err
	}

	isUnusable := slices.Contains([]string{"not-found", "masked", "bad-setting", "error"}, word)
	return UnitState{Word: word, PreventsStart: isUnusable}, nil
}

// UnitBootState tells whether systemd starts the unit tidal after a reboot.
func (m Machine) UnitBootState(ctx context.Context) (UnitState, error) {
	// systemctl prints the state of each unit on a line, and fails if neither is enabled.
	output, err := m.askSystemd(ctx, "is-enabled tidal tidal.socket")
	words := linesMatching(output, `(enabled|linked|masked)(-runtime)?|alias|static|indirect|disabled|generated|transient|bad|not-found`)
	if len(words) == 0 {
		return UnitState{}, err
	}

	// An enabled socket is enough, because the first connection of a peer then starts the service.
	serviceIsDisabled := slices.Contains([]string{"disabled", "enabled-runtime", "linked", "linked-runtime"}, words[0])
	socketIsEnabled := slices.Contains(words[1:], "enabled")
	return UnitState{Word: words[0], PreventsStart: serviceIsDisabled && !socketIsEnabled}, nil
}

// UnitStopTimeout returns how long systemd lets the unit tidal take to stop.
func (m Machine) UnitStopTimeout(ctx context.Context) (time.Duration, error) {
	answer, err := m.unitProperty(ctx, "TimeoutStopUSec", `infinity|0|([0-9.]+[a-z]+ ?)+`)
	if err != nil {
		return 0, err
	}
	return timeSpan(answer)
}

// unitProperty returns a property of the unit tidal, or "" if no line of the output matches valuePattern.
func (m Machine) unitProperty(ctx context.Context, name, valuePattern string) (string, error) {
	output, err := m.askSystemd(ctx, "show --property="+name+" --value tidal")
	values := linesMatching(output, valuePattern)
	if len(values) == 0 {
		return "", err
	}
	return values[len(values)-1], err
}

// linesMatching tells systemd's answers from what a login shell prints around them. These commands cannot enclose their
// answers as the scripts do, because an operator's key may permit only their exact text.
func linesMatching(output, pattern string) []string {
	return regexp.MustCompile(`(?m)^(?:`+pattern+`)$`).FindAllString(strings.ReplaceAll(output, "\r", ""), -1)
}

// askSystemd runs systemctl without sudo. It returns the output even if the command fails.
func (m Machine) askSystemd(ctx context.Context, arguments string) (string, error) {
	line, err := m.fill(m.asUser + "systemctl " + arguments)
	if err != nil {
		return "", err
	}

	result := m.shell.Run(ctx, line, systemdQueryLimit)
	return strings.TrimSpace(result.Stdout), result.Err
}

// timeSpan parses a duration of `systemctl show`, such as "1min 30s" or "infinity".
func timeSpan(text string) (time.Duration, error) {
	if text == "infinity" {
		return forEver, nil
	}

	units := map[string]time.Duration{
		"us":  time.Microsecond,
		"ms":  time.Millisecond,
		"s":   time.Second,
		"min": time.Minute,
		"h":   time.Hour,
		"d":   24 * time.Hour,
		"w":   7 * 24 * time.Hour,
	}

	var total time.Duration
	for word := range strings.FieldsSeq(text) {
		digits := strings.TrimRight(word, "abcdefghijklmnopqrstuvwxyz")
		n, err := strconv.ParseFloat(digits, 64)
		unit, known := units[word[len(digits):]]
		if err != nil || !known {
			return 0, fmt.Errorf("%.50q is not a systemd duration", text)
		}
		total += time.Duration(n * float64(unit))
	}

	if text == "" {
		return 0, errors.New("systemctl printed no duration: is there a unit tidal?")
	}
	return total, nil
}

//go:embed next_start.sh
var nextStartScript string

// Switch names a setting of a program that is on or off, in each of the forms that the program reads.
type Switch struct {
	// Name is both the flag without its dashes and the key in a YAML file, such as "force-new-cluster".
	Name string
	// Variable is the setting's name in the environment, such as "ETCD_FORCE_NEW_CLUSTER".
	Variable string
	// FileFlag and FileVariable give the program its YAML file, such as "config-file" and "ETCD_CONFIG_FILE".
	FileFlag     string
	FileVariable string
}

// FindSwitch returns the place that turns a switch on at the next start of the node's unit, such as "the file
// /etc/default/etcd", or that has turned it on in the running process. It returns "" if there is none.
func (m Machine) FindSwitch(ctx context.Context, wanted Switch) (string, error) {
	if err := m.checkHasUnit(); err != nil {
		return "", err
	}

	arguments := []string{m.unit, wanted.Name, wanted.Variable, wanted.FileFlag, wanted.FileVariable}
	_, place, err := m.askScriptWithin(ctx, quickScriptLimit, nextStartScript, arguments...)
	return place, err
}

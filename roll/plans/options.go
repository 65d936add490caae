package plans

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"tidal/roll/clusterview"
)

// ConditionRebootRequired is the preset of Options.If that asks a node's machine over ssh whether
// it needs a reboot.
const ConditionRebootRequired = "reboot-required"

// ConditionOutdated is the preset of Options.If that restarts only the nodes that roll.Procedure.Outdated names.
const ConditionOutdated = "outdated"

// These are the values of Options.Driver, which says how a node is restarted.
const (
	DriverInPlace = "inplace" // the node restarts itself, and keeps its port open
	DriverExec    = "exec"    // a command restarts it
	DriverManual  = "manual"  // the operator restarts it

	DriverKubernetes = "kubernetes" // its pod is deleted, and the StatefulSet replaces it
)

// These are the names of the presets. A preset is a ready-made command for DriverExec. The names
// are stored in plans.
const (
	PresetSystemd = "systemd-ssh"
	PresetReboot  = "reboot-ssh"
	PresetPatch   = "patch-ssh"
	PresetFly     = "fly-machines"
)

// Options are the operator's settings of a roll. The plan stores them for a resume.
type Options struct {
	Only             []string      `json:"only,omitempty"`
	Skip             []string      `json:"skip,omitempty"`
	MaxUnavailable   int           `json:"max_unavailable"`
	ByZone           bool          `json:"by_zone,omitempty"`
	PauseAfter       int           `json:"pause_after,omitempty"` // a number of nodes, or 0 for no pause
	Settle           time.Duration `json:"settle"`
	Stall            time.Duration `json:"stall"`
	MaxRefusals      uint64        `json:"max_refusals"`
	AllowUnavailable bool          `json:"allow_unavailable,omitempty"`
	Driver           string        `json:"driver"`
	Command          string        `json:"command,omitempty"`     // the shell command of DriverExec
	HookBefore       string        `json:"hook_before,omitempty"` // hooks run on the operator's machine
	HookAfter        string        `json:"hook_after,omitempty"`
	HookUndo         string        `json:"hook_undo,omitempty"`
	// These hooks run around the handover of a leader of another system.
	HookBeforeHandover string `json:"hook_before_handover,omitempty"`
	HookAfterHandover  string `json:"hook_after_handover,omitempty"`
	// Binary is the SHA-256 of the binary that the nodes must run afterwards. If it is empty, they
	// restart with their installed binary.
	Binary string `json:"binary,omitempty"`
	// Version is the version that the nodes must run afterwards. If it is empty, any version is
	// accepted.
	Version string `json:"version,omitempty"`
	// Targets replaces Binary and Version for some nodes, because a rollback returns each node to its
	// own former binary. It is keyed by node id. Read it with TargetOf.
	Targets map[string]Target `json:"targets,omitempty"`
	// Back is set if the roll is a rollback to Binary.
	Back bool `json:"back,omitempty"`
	// Preset is the name of the preset that Command comes from.
	Preset string `json:"preset,omitempty"`
	// AllowConfigChange lets the roll restart nodes whose files fail the check named "config", and accepts all changes.
	AllowConfigChange bool `json:"allow_config_change,omitempty"`
	// Changes names the settings and files that the restarts may change: those of --change, those that the
	// operator has confirmed, and the settings that are known to differ in an accepted file. Ask it with AcceptsChange.
	Changes []string `json:"changes,omitempty"`
	// Trial is the time for which the first node must stay up before the second one is stopped. The
	// last node must stay up equally long before the roll ends. The Settle time counts towards this
	// period.
	Trial time.Duration `json:"trial,omitempty"`
	// RollbackOnFailure asks the caller of the Runner to follow a failure with a rollback.
	RollbackOnFailure bool `json:"rollback_on_failure,omitempty"`
	// Undoes is the id of the upgrade that this rollback undoes, or 0. The nodes install Binary as
	// soon as such a rollback begins.
	Undoes uint64 `json:"undoes,omitempty"`
	// If is a shell command, ConditionRebootRequired or ConditionOutdated. A command runs for each node:
	// exit code 0 restarts the node, 1 leaves it running, and anything else pauses the roll.
	If string `json:"if,omitempty"`
	// SharesHosts names the other clusters that have nodes on the machines which the roll reboots.
	SharesHosts []string `json:"shares_hosts,omitempty"`
	// StopUnchecked names the systems that a reboot may stop although the roll does not look after them.
	StopUnchecked []string `json:"stop_unchecked,omitempty"`
	// AllowDataLoss accepts the losses that Plan.Losses lists, and no others.
	AllowDataLoss bool `json:"allow_data_loss,omitempty"`
	// Disposable names the streams and tables that may be unavailable, and may lose their data.
	Disposable []string `json:"disposable,omitempty"`
	// Certificates is the folder with the certificates that the roll delivers to the nodes, or "".
	// roll.Runner.Change does the delivery.
	Certificates string `json:"certificates,omitempty"`
	// Switchover is set if the roll only moves a leadership, and restarts nothing. Only then names the nodes that hand over.
	Switchover *Switchover `json:"switchover,omitempty"`
}

// Switchover says which leadership moves.
type Switchover struct {
	// From is the leader that the operator has named, or "".
	From string `json:"from,omitempty"`
	// To is the node that takes over. A plan has one unless the system chooses several, as NATS does for its streams.
	To string `json:"to,omitempty"`
}

// Target is the release that a node must run after a roll. An empty field demands nothing.
type Target struct {
	Binary  string `json:"binary"` // the SHA-256
	Version string `json:"version"`
}

// TargetOf returns the release that a node must run after the roll.
func (o *Options) TargetOf(node string) Target {
	return cmp.Or(o.Targets[node], Target{Binary: o.Binary, Version: o.Version})
}

// Reboots reports whether the roll reboots the machines of its nodes.
func (o *Options) Reboots() bool {
	runsCommands := o.Driver == DriverExec || o.Driver == clusterview.KindGeneric
	return runsCommands && (o.Preset == PresetReboot || o.Preset == PresetPatch)
}

// GoesBack reports whether the roll is a rollback that undoes an upgrade. Such a roll expects that
// nodes may crash.
func (o *Options) GoesBack() bool { return o.Undoes != 0 }

// TrialAfterSettling returns the part of the trial period that is left when a node is done.
func (o *Options) TrialAfterSettling() time.Duration { return max(o.Trial-o.Settle, 0) }

// Limit returns the timeout for a command that the operator has supplied, such as a restart command
// or a hook.
func (o *Options) Limit() time.Duration { return max(o.Stall, time.Minute) }

// skipReason returns the reason for skipping a node, or "".
func (o *Options) skipReason(n *clusterview.Node) string {
	runsWantedBinary := o.Binary != "" && n.Binary == o.TargetOf(n.ID).Binary
	runsWantedVersion := o.Binary == "" && o.Version != "" && n.Version == o.Version
	switch {
	case o.Switchover != nil && n.ID == o.Switchover.To:
		return "it leads afterwards"
	case o.Switchover != nil && !slices.Contains(o.Only, n.ID):
		return "it keeps its role"
	case len(o.Only) > 0 && !slices.Contains(o.Only, n.ID):
		return "not selected by --only"
	case slices.Contains(o.Skip, n.ID):
		return "excluded by --skip"
	case runsWantedBinary && n.Ready():
		return fmt.Sprintf("it runs %s already, of the binary %.12s", n.Version, n.Binary)
	case runsWantedVersion && n.Ready():
		return "it runs " + o.Version + " already"
	}
	return ""
}

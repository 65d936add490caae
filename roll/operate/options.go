package operate

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/contexts"
	"tidal/roll/plans"
	"tidal/roll/preflight"
)

// These are the values of a roll for which neither the request nor the operator's file has one.
const (
	DefaultMaxUnavailable = 1
	DefaultSettle         = "10s"
	DefaultStall          = "60s"
	DefaultRebootStall    = "15m" // for the presets that reboot
	DefaultDriver         = plans.DriverInPlace
)

// Request holds what the operator has asked of one roll. The fields have the meanings of the flags
// of `tidal roll`. A pointer is nil unless its value was given, because a given value overrides the
// operator's file even if it is false or empty.
type Request struct {
	// Origin names the source of the request, such as "tidal roll". Usage errors begin with it.
	Origin string

	Only               []string
	Skip               []string
	MaxUnavailable     *int
	ByZone             *bool
	PauseAfter         *int
	Settle             *string
	Stall              *string
	MaxRefusals        *uint64
	AllowUnavailable   *bool
	AllowDataLoss      bool // No key of the operator's file sets it, because each loss is a decision of its own.
	Disposable         []string
	AllowConfigChange  *bool
	Changes            []string // No key of the operator's file sets it, because a change is named for one roll.
	UpgradeTo          string
	BinaryFile         *string
	Driver             *string
	Command            *string
	If                 *string
	SharesHosts        []string
	StopUnchecked      []string
	HookBefore         *string
	HookAfter          *string
	HookUndo           *string
	HookBeforeHandover *string
	HookAfterHandover  *string
	Trial              *string
	RollbackOnFailure  bool

	// Switchover is set for `tidal switchover`.
	Switchover *plans.Switchover
}

// emptyRequest returns the request that leaves everything to the operator's file and the defaults.
func emptyRequest(t contexts.Target) Request {
	return Request{Origin: "[clusters." + t.Name + ".roll]"}
}

func (r *Request) binaryFile() string { return givenOr(r.BinaryFile) }

// givenOr returns the value that was given. Without one, it returns the first fallback that is set,
// such as that of the operator's file and then the default.
func givenOr[T comparable](given *T, fallbacks ...T) T {
	if given != nil {
		return *given
	}
	return cmp.Or(fallbacks...)
}

// optionsOf merges a request with the file's defaults, and validates the result.
func optionsOf(request Request, t contexts.Target) (plans.Options, error) {
	file := t.Roll
	if !t.IsGeneric() && request.Driver != nil && *request.Driver != file.Driver {
		file.Command = "" // The file's command belongs to another driver.
	}

	commandOrPreset := givenOr(request.Command, file.Command)
	o := plans.Options{
		Only:               request.Only,
		Skip:               request.Skip,
		Version:            request.UpgradeTo,
		MaxUnavailable:     givenOr(request.MaxUnavailable, file.MaxUnavailable, DefaultMaxUnavailable),
		ByZone:             givenOr(request.ByZone, file.ByZone),
		PauseAfter:         givenOr(request.PauseAfter, file.PauseAfter),
		MaxRefusals:        givenOr(request.MaxRefusals, file.MaxRefusals),
		AllowUnavailable:   givenOr(request.AllowUnavailable, file.AllowUnavailable),
		AllowDataLoss:      request.AllowDataLoss,
		Disposable:         slices.Concat(file.Disposable, request.Disposable),
		AllowConfigChange:  givenOr(request.AllowConfigChange),
		Changes:            request.Changes,
		Driver:             givenOr(request.Driver, file.Driver, DefaultDriver),
		Command:            roll.Preset(commandOrPreset),
		HookBefore:         givenOr(request.HookBefore, file.HookBefore),
		HookAfter:          givenOr(request.HookAfter, file.HookAfter),
		HookUndo:           givenOr(request.HookUndo, file.HookUndo),
		HookBeforeHandover: givenOr(request.HookBeforeHandover, file.HookBeforeHandover),
		HookAfterHandover:  givenOr(request.HookAfterHandover, file.HookAfterHandover),
	}

	// roll.Preset changes only the name of a preset, so a difference shows that the operator has given one.
	if o.Command != commandOrPreset {
		o.Preset = commandOrPreset
		o.Driver = givenOr(request.Driver, file.Driver, plans.DriverExec) // Only that driver runs a preset.
	}
	if t.IsGeneric() {
		useRecipe(&o)
	}

	// Nobody has chosen the stall of a generated recipe. It is meant for a restart, and a machine may need longer to boot.
	hasOwnStall := file.Stall != "" && (!t.IsGeneric() || file.Stall != generatedStall)
	if o.Reboots() && !hasOwnStall {
		file.Stall = DefaultRebootStall
	}

	var err error
	o.Settle, err = parseDuration(request.Origin, "settle", givenOr(request.Settle, file.Settle, DefaultSettle), 0)
	if err != nil {
		return o, err
	}
	o.Stall, err = parseDuration(request.Origin, "stall", givenOr(request.Stall, file.Stall, DefaultStall), time.Second)
	if err != nil {
		return o, err
	}

	if err = cmp.Or(checkDriver(request, t, o), checkHandoverHooks(request.Origin, t, &o)); err != nil {
		return o, err
	}
	if o.MaxUnavailable < 1 || o.PauseAfter < 0 {
		return o, fault.Usagef("%s: --max-unavailable is %d and --pause-after %d: want at least 1 and 0", request.Origin, o.MaxUnavailable, o.PauseAfter)
	}
	// Refuse only the flag --by-zone here. The key by_zone in the operator's file is accepted,
	// because it is a default for those rolls that do stop several nodes at once.
	if givenOr(request.ByZone) && o.MaxUnavailable < 2 {
		return o, fault.WithHint(fault.Usagef("%s: --by-zone needs a --max-unavailable of 2 or more", request.Origin), "set the number of nodes per batch, as in --by-zone --max-unavailable 2")
	}

	if err = readMachineOptions(request, file, &o); err != nil {
		return o, err
	}
	return o, checkHasNoSecret(request.Origin, t, &o)
}

// generatedStall is the value of roll.stall in the recipes that tidal writes.
const generatedStall = "5m"

// parseDuration parses the value of --settle or --stall.
func parseDuration(origin, name, text string, minimum time.Duration) (time.Duration, error) {
	value, err := duration.Parse(text)
	if err != nil || value < minimum {
		return value, fault.WithHint(fault.Usagef("%s: --%s is %q", origin, name, text), duration.Units+"; --stall is at least 1s")
	}
	return value, nil
}

// useRecipe adapts o to a generic cluster. It sets the driver, and selects what restarts a node:
// either a preset, or the recipe's restart command if o.Command ends up empty.
func useRecipe(o *plans.Options) {
	o.Driver = clusterview.KindGeneric
	if o.Command == "restart" {
		o.Command = ""
	}
}

func checkDriver(request Request, t contexts.Target, o plans.Options) error {
	name := request.Origin
	if t.IsGeneric() {
		hint := "the commands of " + t.Name + " are in the operator's file; --command patch-ssh or reboot-ssh replaces its restart"
		if o.Command != "" && !o.Reboots() {
			return fault.WithHint(fault.Usagef("%s: this --command is only for tidal clusters", name), hint)
		}
		driver := givenOr(request.Driver, t.Roll.Driver, plans.DriverExec)
		if driver != plans.DriverExec || (request.Driver != nil && !o.Reboots()) {
			return fault.WithHint(fault.Usagef("%s: --driver is only for tidal clusters", name), hint)
		}
		return nil
	}
	if !slices.Contains([]string{plans.DriverInPlace, plans.DriverExec, plans.DriverKubernetes, plans.DriverManual}, o.Driver) {
		return fault.WithHint(fault.Usagef("%s: unknown driver %q", name, o.Driver), "use inplace, exec, kubernetes or manual")
	}
	if (o.Driver == plans.DriverExec) != (o.Command != "") {
		return fault.WithHint(fault.Usagef("%s: --driver exec and --command go together", name), "as in --driver exec --command systemd-ssh")
	}
	return nil
}

// readMachineOptions sets o.If, o.SharesHosts and o.StopUnchecked from the request and the operator's file. Unless the
// roll reboots machines, it ignores the file's shares_hosts and its condition reboot-required, so
// that a plain restart still restarts every node.
func readMachineOptions(request Request, file contexts.RollDefaults, o *plans.Options) error {
	name := request.Origin
	if o.Reboots() {
		named := slices.Concat(file.SharesHosts, request.SharesHosts)
		o.SharesHosts = slices.Compact(slices.Sorted(slices.Values(named)))
		o.StopUnchecked = slices.Concat(file.StopUnchecked, request.StopUnchecked)
	} else if file.If == plans.ConditionRebootRequired {
		file.If = ""
	}
	o.If = givenOr(request.If, file.If)

	for _, system := range o.StopUnchecked {
		if !slices.Contains(preflight.SystemNames(), system) {
			return fault.Usagef("%s: --stop-unchecked is %q: want one of %s", name, system, strings.Join(preflight.SystemNames(), ", "))
		}
	}

	switch {
	case len(request.StopUnchecked) > 0 && !o.Reboots():
		return fault.Usagef("%s: --stop-unchecked goes with --command patch-ssh or reboot-ssh", name)
	case len(request.SharesHosts) > 0 && !o.Reboots():
		return fault.Usagef("%s: --shares-hosts goes with --command patch-ssh or reboot-ssh", name)
	case len(o.SharesHosts) > 0 && o.MaxUnavailable > 1:
		return fault.WithHint(fault.Usagef("%s: machines that several clusters share are rebooted one at a time", name), "add --max-unavailable 1")
	case request.binaryFile() != "" || o.Version != "":
		return dropCondition(request, o)
	}
	return nil
}

// dropCondition clears o.If for an upgrade or a rollback, and fails if --if was given. A condition
// could skip nodes, but the success of such a roll must mean that every node runs the wanted
// release.
func dropCondition(request Request, o *plans.Options) error {
	if request.If != nil {
		return fault.WithHint(fault.Usagef("%s: an upgrade or a rollback takes no --if", request.Origin), "select its nodes with --only or --skip")
	}
	o.If = ""
	return nil
}

// CheckContext validates the settings that a roll would use for the context t, which comes from the
// operator's file at path. It contacts no node. If fileOnly is set, it does not read the
// certificates either.
func CheckContext(selector contexts.Selector, path string, t contexts.Target, fileOnly bool) error {
	o, err := optionsOf(emptyRequest(t), t)
	if err != nil {
		return err
	}

	for _, name := range t.Roll.SharesHosts {
		if _, err = neighbourTarget(selector, path, t, name); err != nil {
			return err
		}
	}

	if !t.IsGeneric() {
		return nil
	}

	conf, err := contexts.ReadRecipe(path, t)
	if err != nil {
		return err
	}
	if o.MaxRefusals > 0 && t.Canary == nil && t.Profile == "" {
		return noCanary(t.Name)
	}
	if err = checkPlaceholders(conf, o); err != nil {
		return err
	}
	return contexts.CheckReferences(selector, path, t, fileOnly)
}

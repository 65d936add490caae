package roll

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"tidal/node/kit/escape"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/operate"
	"tidal/roll/pending"
	"tidal/roll/plans"
	"tidal/roll/store"
)

// ShowPlan implements operate.Display.
func (w *printer) ShowPlan(p *plans.Plan) error {
	if w.printsJSON {
		return nil
	}
	return w.printPlan(p, w.isVerbose)
}

// ShowPreview implements operate.Display.
func (w *printer) ShowPreview(p *plans.Plan) error {
	if w.printsJSON {
		return w.WriteJSON(p)
	}
	return w.printPlan(p, true)
}

// ConfirmPlan implements operate.Display.
func (w *printer) ConfirmPlan(p *plans.Plan) error {
	atOnce := max(p.Options.MaxUnavailable, 1)
	for _, n := range p.Nodes {
		if n.Machine != "" {
			atOnce = max(atOnce, len(p.StopsWith(n.Node))+1)
		}
	}

	what := fmt.Sprintf("%d of %s of cluster %s will be %s, at most %d at a time.",
		len(p.Rolled()), plural.Count(len(p.Nodes), "node"), p.Cluster, actionText(p.Options), atOnce)
	if p.Options.Switchover != nil {
		what = switchoverText(p)
	}
	if p.Options.If != "" {
		what = "Up to " + what
	}
	if versions := versionNote(p); versions != "" {
		what += " " + versions
	}
	if len(p.Losses) > 0 {
		what += " This erases the data that the plan lists."
	}
	// Each command has a line of its own, so that its end is clear.
	lines := commandNotes(&p.Options)
	if unnamed := p.Options.Unaccepted(p.Pending); len(unnamed) > 0 {
		lines = append(lines, "Going on accepts these changes:")
		lines = append(lines, changeLines(unnamed)...)
	}
	what = strings.Join(append(lines, what), "\n")
	return w.Confirm(what, p.Cluster)
}

// printPlan prints a plan. The commands come first because they are long, and the steps and checks
// should be next to the request for confirmation. A plan with a built-in profile says in words what will
// happen, and so shows its commands only on request.
func (w *printer) printPlan(p *plans.Plan, showsPassedChecks bool) error {
	hidesCommands := p.Profile != "" && !w.isVerbose
	if rows := commandRows(p); len(rows) > 0 && !hidesCommands {
		if err := w.printSection([]string{"NODE", "WHAT", "COMMAND"}, rows); err != nil {
			return err
		}
	}
	if err := w.printSection(stepRows(p)); err != nil {
		return err
	}

	notes := planNotes(p)
	if hidesCommands && p.Options.Switchover == nil {
		notes = append(notes, "--verbose shows the commands.")
	}
	if len(notes) > 0 {
		if err := w.WriteTextf("%s\n\n", strings.Join(notes, "\n")); err != nil {
			return err
		}
	}

	if len(p.Pending) > 0 {
		if err := w.WriteTextf("Pending changes, which the restarts would load:\n%s\n\n", strings.Join(changeLines(p.Pending), "\n")); err != nil {
			return err
		}
	}
	if err := w.printHarms(p); err != nil {
		return err
	}

	var rows [][]string
	for _, c := range p.Checks {
		if showsPassedChecks || c.Level != checks.OK {
			rows = append(rows, []string{c.Name, string(c.Level), detailInPlan(p, c)})
		}
	}
	if len(rows) == 0 {
		return nil
	}
	return w.WriteTable([]string{"CHECK", "LEVEL", "DETAIL"}, rows)
}

// detailInPlan returns the detail of a plan's check. A check that passes concerns the nodes that stop first. It
// names them if it fails for a later stop, because the two would seem to contradict each other.
func detailInPlan(p *plans.Plan, check checks.Check) string {
	differsLater := slices.ContainsFunc(p.Checks, func(other checks.Check) bool { return other.Name == check.Name && other.IsOfLaterStop })

	rolled := p.Rolled()
	if !differsLater || check.Level != checks.OK || len(rolled) == 0 {
		return check.Detail
	}

	first := append([]string{rolled[0]}, p.StopsWith(rolled[0])...)
	return "for " + strings.Join(first, ", ") + ": " + check.Detail
}

// versionNote names the versions before and after an upgrade or a rollback. It returns "" for any other roll.
func versionNote(p *plans.Plan) string {
	var before, after []string
	for _, n := range p.Nodes {
		wanted := p.Options.TargetOf(n.Node).Version
		if n.Skip == "" && wanted != "" {
			before = append(before, cmp.Or(n.Version, "an unknown version"))
			after = append(after, wanted)
		}
	}
	if len(after) == 0 {
		return ""
	}

	distinct := func(versions []string) string {
		return strings.Join(slices.Compact(slices.Sorted(slices.Values(versions))), " and ")
	}
	return escape.Controls(fmt.Sprintf("The nodes go from %s to %s.", distinct(before), distinct(after)))
}

// printHarms lists what the roll would make unavailable, and what it would erase. It never shortens the
// second list, because --allow-data-loss accepts exactly that.
func (w *printer) printHarms(p *plans.Plan) error {
	const shownOutages = 20

	disposable := slices.DeleteFunc(slices.Concat(p.Outages, p.Losses), func(harm plans.Harm) bool { return !harm.IsDisposable })
	if len(disposable) > 0 {
		if err := w.WriteTextf("Named as disposable:\n%s\n\n", strings.Join(harmLines(disposable), "\n")); err != nil {
			return err
		}
	}

	outages := harmLines(plans.WithoutDisposable(p.Outages))
	if hidden := len(outages) - shownOutages; hidden > 0 && !w.isVerbose {
		outages = append(outages[:shownOutages], fmt.Sprintf("  --verbose shows %d more.", hidden))
	}
	if len(outages) > 0 {
		if err := w.WriteTextf("Unavailable during the roll, which needs --allow-unavailable:\n%s\n\n", strings.Join(outages, "\n")); err != nil {
			return err
		}
	}

	losses := plans.WithoutDisposable(p.Losses)
	if len(losses) == 0 {
		return nil
	}
	return w.WriteTextf("Erased by the roll, which needs --allow-data-loss:\n%s\n\n", strings.Join(harmLines(losses), "\n"))
}

func changeLines(changes []pending.Change) []string {
	var lines []string
	for i := range changes {
		lines = append(lines, "  "+changes[i].String())
	}
	return lines
}

func harmLines(harms []plans.Harm) []string {
	var lines []string
	for _, harm := range harms {
		lines = append(lines, "  "+escape.Controls(harm.Subject+" "+harm.Detail))
	}
	return lines
}

// actionText says what the roll does to the nodes, such as "restarted" or "rebooted". The result
// completes the sentence "The nodes will be ...".
func actionText(o plans.Options) string {
	switch {
	case !o.Reboots():
		return "restarted"
	case o.Preset == plans.PresetPatch:
		return "patched and rebooted"
	}
	return "rebooted"
}

// planNotes returns the notes of the profile, those on the condition and the hooks, and one for each cluster that
// shares the machines.
func planNotes(p *plans.Plan) []string {
	notes := slices.Concat(p.Notes, commandNotes(&p.Options))
	if versions := versionNote(p); versions != "" {
		notes = append(notes, versions)
	}
	for _, name := range operate.NeighboursOf(p) {
		var pairs []string
		for _, shared := range p.SharedHosts {
			if shared.Cluster == name {
				pairs = append(pairs, shared.OtherNode+" on the machine of "+shared.Node)
			}
		}
		notes = append(notes, fmt.Sprintf("The nodes of cluster %s stop too: %s.", name, strings.Join(pairs, ", ")))
	}
	return notes
}

// printSection prints a table and an empty line.
func (w *printer) printSection(headings []string, rows [][]string) error {
	tableErr := w.WriteTable(headings, rows, "INCARNATION", "ZONE", "GROUP", "TABLES", "ROLE")
	_, err := io.WriteString(w.Stdout, "\n")
	return errors.Join(tableErr, err)
}

// stepRows returns the table of a plan's nodes. Nodes that stop together have the same number.
func stepRows(p *plans.Plan) (headings []string, rows [][]string) {
	methodsByDriver := map[string]string{
		plans.DriverInPlace:     "restart in place",
		plans.DriverExec:        "restart by command",
		plans.DriverManual:      "you restart it",
		plans.DriverKubernetes:  "replace its pod",
		clusterview.KindGeneric: "restart by commands",
	}
	method := methodsByDriver[p.Options.Driver]
	if p.Kind == clusterview.KindGeneric && p.Options.Reboots() {
		method = p.Options.Preset
	}

	if p.Options.Switchover != nil {
		method = "hand over to " + successorText(p)
	}

	headings = []string{"NODE", "STEP", "READY", "ROLE", "TABLES", "ZONE", "VERSION", "INCARNATION"}
	if p.Kind == clusterview.KindGeneric {
		headings[4] = "GROUP"
	}

	for _, n := range p.Nodes {
		step := fmt.Sprintf("%d. %s", n.Set, method)
		if n.Skip != "" && p.Options.Switchover != nil {
			step = n.Skip
		} else if n.Skip != "" {
			step = "skip: " + n.Skip
		} else if others := p.StopsWith(n.Node); len(others) > 0 {
			step += ", together with " + strings.Join(others, ", ")
		}
		ready := "no"
		holds := strconv.Itoa(n.Owned)
		if n.Ready {
			ready = "yes"
		}
		if p.Kind == clusterview.KindGeneric {
			holds = phrase.OrDash(n.Group)
		}
		role := cmp.Or(n.SystemRole, n.Role)
		rows = append(rows, []string{n.Node, step, ready, phrase.OrDash(role), holds, phrase.OrDash(n.Zone), phrase.OrDash(n.Version), incarnationText(n.Incarnation)})
	}
	return headings, rows
}

// incarnationText formats an incarnation for display. If it is a number with an exponent, as
// Prometheus metrics have, the number is written out in full.
func incarnationText(incarnation string) string {
	number, err := strconv.ParseFloat(incarnation, 64)
	if err != nil || !strings.Contains(incarnation, "e+") {
		return phrase.OrDash(incarnation)
	}
	return strconv.FormatFloat(number, 'f', -1, 64)
}

// commandRows returns a row for each line of the plan's commands.
func commandRows(p *plans.Plan) [][]string {
	all := p.Commands
	if p.Canary != "" {
		all = append(slices.Clip(all), plans.PlannedCommand{Node: "-", What: "canary", Command: p.Canary})
	}
	var rows [][]string
	for _, c := range all {
		for _, line := range commandLines(c.Command) {
			rows = append(rows, []string{c.Node, c.What, line})
			c.Node = ""
			c.What = ""
		}
	}
	return rows
}

// commandLines splits a command into lines. A shell script of several lines is shown as it was
// written, without the quoting for `/bin/sh -c`.
func commandLines(command string) []string {
	if !strings.Contains(command, "\n") {
		return []string{command}
	}
	if quoted, ok := strings.CutPrefix(command, "/bin/sh -c '"); ok {
		const inner = `'\''`
		// The script ends at the first single quote that is not part of an escaped quote.
		if end := strings.IndexByte(strings.ReplaceAll(quoted, inner, "    "), '\''); end >= 0 {
			script := strings.ReplaceAll(quoted[:end], inner, "'")
			afterScript := strings.TrimSpace(quoted[end+1:])
			command = strings.TrimRight(script, "\r\n") + "\n" + afterScript
		}
	}
	command = strings.NewReplacer("\r\n", "\n", "\t", "    ").Replace(command)
	return strings.Split(strings.Trim(command, "\n"), "\n")
}

// commandNotes returns a sentence for the condition and for each hook.
func commandNotes(o *plans.Options) []string {
	var notes []string
	if o.If != "" {
		notes = append(notes, conditionNote(o))
	}
	for _, each := range []struct{ when, command string }{
		{"Before each node", o.HookBefore},
		{"Before a handover", o.HookBeforeHandover},
		{"After a handover", o.HookAfterHandover},
		{"After each node", o.HookAfter},
		{"If the roll gives up on a node", o.HookUndo},
	} {
		if each.command != "" {
			notes = append(notes, each.when+", this machine runs: "+each.command)
		}
	}
	return notes
}

func conditionNote(o *plans.Options) string {
	condition := "this command succeeds on the machine that runs the roll: " + o.If
	switch o.If {
	case plans.ConditionOutdated:
		condition = "the node is outdated."
	case plans.ConditionRebootRequired:
		condition = "the machine says over ssh that it needs a reboot."
	}

	if o.Preset == plans.PresetPatch {
		return "After its patch, a node restarts if it runs replaced files. Its machine reboots only if " + condition
	}
	return "A node stops only if " + condition
}

// printStaged lists the binaries that `tidal roll stage` has left on the nodes.
func (w *printer) printStaged(all []store.Staged) error {
	if w.printsJSON {
		return w.WriteJSON(map[string]any{"staged": all})
	}
	rows := make([][]string, 0, len(all))
	for _, s := range all {
		rows = append(rows, []string{s.Node, s.Version, s.Levels.String(), s.SHA256[:12], s.Path})
	}
	return w.WriteTable([]string{"NODE", "VERSION", "SPEAKS", "SHA256", "PATH"}, rows)
}

package status

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/cmd/tidal/internal/listing"
	"tidal/node/api"
	"tidal/node/inquiry"
	"tidal/roll/contexts"
	"tidal/roll/monitor"
	"tidal/roll/operate"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal status`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:  "status",
		Usage: "show a cluster's nodes, tables and problems",
		Description: "If the cluster is degraded, the exit code is 10 and the reasons are listed. Warnings go to stderr,\n" +
			"such as of a certificate that is due, or of an upgrade that is not finalized.\n" +
			"For another system, such as etcd, it runs the probes of the recipe, and shows whether each node may stop.",
		Flags:  append(console.ConnectFlags(), console.WideOutputFlag()),
		Action: a.status,
	}
}

func (a *app) status(c *cli.Context) error {
	a.FitToTerminal(c)
	if _, err := console.Args(c); err != nil {
		return err
	}
	t, err := a.Target(c)
	if err != nil {
		return err
	}
	if t.IsGeneric() {
		return listing.ShowProbed(c.Context, a.App, t, console.Format(c), operate.StopCheckOf(t))
	}

	return contexts.ExplainIfEtcd(c.Context, a.Selector(), t, a.statusOfTidal(c, t))
}

func (a *app) statusOfTidal(c *cli.Context, t contexts.Target) error {
	cl, err := a.ConnectTo(c, t)
	if err != nil {
		return err
	}
	defer cl.Close()
	overview, err := monitor.Observe(c.Context, cl, inquiry.AllTables())
	if err != nil {
		return fmt.Errorf("ask for the status: %w", err)
	}
	r := monitor.StatusOf(overview)
	if console.Format(c) == console.FormatJSON {
		err = a.WriteJSON(r)
	} else {
		err = a.printStatus(r)
	}
	if err != nil {
		return err
	}
	problems := monitor.Degrading(r.Findings)
	listing.NoteFindings(a.App, r.Findings, problems)
	a.noteRemedies(&r.Status)
	if !r.Degraded {
		return nil
	}
	return listing.Verdict(a.App, r.Verdict(), problems)
}

// noteRemedies prints the hints for findings that take the list of all tables to work out.
func (a *app) noteRemedies(s *api.Status) {
	a.noteFullDisks(s)
	if s.Window != nil && len(s.Window.FullTables) > 0 {
		a.Notef("hint: `tidal tables usage %s` shows what fills the table", s.Window.FullTables[0])
	}
	if _, hint := listing.FarTables(s.Members, s.Tables, func(t api.Table) string { return t.Owner }); hint != "" {
		a.Notef("hint: %s", hint)
	}
}

func (a *app) printStatus(r *monitor.Status) error {
	serve := 0
	for _, n := range r.Nodes {
		if n.State == api.MemberServing {
			serve++
		}
	}
	if err := a.WriteTextf("%s\n\n", monitor.Headline(&r.Status, serve, len(r.Nodes))); err != nil {
		return err
	}
	if len(r.Nodes) == 0 { // The cluster has not formed, so it has no tables either.
		return a.printRefusals(r.Refusals)
	}

	rows := make([][]string, 0, len(r.Nodes))
	for i := range r.Nodes {
		rows = append(rows, listing.NodeRow(&r.Nodes[i]))
	}
	headings := []string{"NODE", "STATE", "TABLES", "META", "ADDRESS", "ZONE", "VERSION", "INCARNATION"}
	if err := a.WriteTable(headings, rows, "INCARNATION", "ADDRESS", "ZONE"); err != nil {
		return err
	}
	if _, err := io.WriteString(a.Stdout, "\n"); err != nil {
		return err
	}
	if err := listing.WriteTables(a.App, r.Tables); err != nil {
		return err
	}
	if b := r.Balance; b != nil {
		if err := listing.WriteTransfers(a.App, "MOVING", b.Moves, b.Moving); err != nil {
			return err
		}
	}
	return a.printRefusals(r.Refusals)
}

// printRefusals lists the rejected nodes, with the rejecting node, the reason and a hint.
func (a *app) printRefusals(all []api.Refusal) error {
	for i, r := range all {
		head := "\nREFUSED\n"
		if i > 0 {
			head = ""
		}
		refused := r.Incarnation.String()
		if r.Incarnation.Start == 0 { // its certificate was refused, before it named its incarnation
			refused = r.Node
		}
		if err := a.WriteTextf("%s%s by %s, since %s: %s\n", head, refused, r.By, r.Since.Format(time.RFC3339), r.Reason); err != nil {
			return err
		}
		if r.Hint == "" {
			continue
		}
		if err := a.WriteTextf("  hint: %s\n", a.CompleteAdvice(r.Hint)); err != nil {
			return err
		}
	}
	return nil
}

// namedTables is the number of tables that the note on full disks names.
const namedTables = 3

// noteFullDisks names the largest tables on full disks, and the way to free their space.
func (a *app) noteFullDisks(s *api.Status) {
	full := map[string]bool{}
	for _, m := range s.Members {
		full[m.Node] = m.DiskFull
	}
	tables := slices.DeleteFunc(slices.Clone(s.Tables), func(t api.Table) bool {
		return !listing.HasDiskSize(t) || !slices.ContainsFunc(t.Replicas, func(r api.Replica) bool { return full[r.Node] })
	})
	if len(tables) == 0 {
		return
	}
	slices.SortStableFunc(tables, func(x, y api.Table) int { return cmp.Compare(*y.Usage.DiskBytes, *x.Usage.DiskBytes) })
	tables = tables[:min(len(tables), namedTables)]
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = t.Name + " (" + listing.DiskSize(t) + ")"
	}
	remedy := "delete rows"
	i := slices.IndexFunc(tables, func(t api.Table) bool { return t.History != "" })
	if i >= 0 {
		remedy = "delete rows and free the history with `tidal tables compact " + tables[i].Name + "`"
	}
	if i >= 0 && listing.KeepsOnPurpose(&tables[i]) {
		remedy += " and `tidal tables history " + tables[i].Name + " --keep 0`"
	}
	a.Notef("the largest tables on full disks: %s; %s, drop a table, enlarge the disks or add nodes", strings.Join(names, ", "), remedy)
}

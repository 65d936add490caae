//go:build unix

package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
	"tidal/node/recovery"
)

func (a *app) clusterRecoverCommand() *cli.Command {
	return &cli.Command{
		Name:      "recover",
		Usage:     "build a new cluster from the disks that survived the loss of a majority",
		UsageText: "tidal cluster recover --data DIR [--data DIR…] [--dry-run] [--yes]",
		Description: "Stop all nodes first. The command shows what the disks hold and what may be missing, and asks. The first\n" +
			"directory then becomes the only node of a cluster with the same name and a new id, with the newest copy of each\n" +
			"table. Its old database is kept beside the new one; the other directories are only read, and may be read-only.\n" +
			"The other old nodes must never boot with their old data: together they would serve as a second cluster.\n" +
			"If a majority of the nodes still works, use `tidal node replace` instead: it loses nothing.",
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "data", Usage: "data `DIR` of a stopped node (may be repeated)"},
			&cli.BoolFlag{Name: "dry-run", Usage: "show the report and change nothing"},
			&cli.BoolFlag{Name: "yes", Usage: "skip the confirmation"},
			console.OutputFlag(),
		},
		Action: a.clusterRecover,
	}
}

// recoverOut is the JSON output of recover.
type recoverOut struct {
	*recovery.Plan // nil for a resumed recovery

	Recovered *recovery.Result `json:"recovered,omitempty"` // nil for a dry run
}

func (a *app) clusterRecover(c *cli.Context) error {
	dirs, err := survivorDirs(c)
	if err != nil {
		return err
	}
	var out recoverOut
	if recovery.Interrupted(dirs[0]) {
		out, err = a.resumeRecovery(c, dirs[0])
	} else {
		out, err = a.runRecovery(c, dirs, console.Format(c))
	}
	if err != nil {
		return recoverError(c, err)
	}
	if r := out.Recovered; r != nil {
		if r.Warning != "" {
			a.Notef("warning: %s", r.Warning)
		}
		a.Notef("Node %s is the only member of the new cluster id %s. Next:", r.Node, r.ClusterID)
		for i, step := range nextSteps(r, out.Plan) {
			a.Notef("  %d. %s", i+1, step)
		}
	}
	if console.Format(c) == console.FormatJSON {
		if err = a.WriteJSON(out); err != nil {
			return err
		}
	}
	return damagedCopies(out.Plan)
}

// nextSteps returns the operator's steps after a recovery. p is nil for a resumed one.
func nextSteps(r *recovery.Result, p *recovery.Plan) []string {
	steps := []string{
		"Keep " + oldNodes(p) + " from booting with the old data: disable the service, or erase the data directory.\n     " + secondCluster,
		"Start node " + r.Node + " with its configuration unchanged. Do not if the old cluster still serves, and you only want rows\n" +
			"     from this copy: that would fence its nodes. See \"Acknowledged writes are lost\" in docs/repair/disasters.md.",
	}
	byHand := "start them with new data directories, and with cluster.join set to the address of node " + r.Node + "."
	const (
		enrol = "give each a token, with `tidal certs token node ID=HOST` and `tidal join -` on its machine,\n     and "
		end   = "For each node that will not return, run `tidal certs revoke node/ID` and `tidal certs issuer remove ID`."
	)
	add := "Add the other nodes with `tidal node add ID=HOST`. Without ssh, "
	switch {
	case p == nil:
		steps = append(steps, add+"and if certificates are automatic, "+enrol+byHand)
	case !p.Automatic():
		steps = append(steps, add+byHand)
	default:
		if !p.Issues() {
			steps = append(steps, "Run `tidal certs issuer add "+r.Node+"`: no issuer of certificates has survived.")
		}
		steps = append(steps, add+enrol+byHand+"\n     Then make them issuers, with `tidal certs issuer add ID`.", end)
	}
	return append(steps, archiverStops+"\n     "+pinnedJobsStop, "Take a backup. Until then keep the old database, in "+r.Kept+".")
}

// The effects of the new cluster id on backups.
const (
	archiverStops  = "An archiver stops at the new cluster id: start it again with a new prefix. Nothing prunes the former prefix, so delete it once you do not need it."
	pinnedJobsStop = "A scheduled backup or an archiver whose context has a cluster_id fails until you set the new id there."
)

// secondCluster is the reason why the old nodes must stay down.
const secondCluster = "Old nodes that do not learn of the recovery form their own quorum and acknowledge writes."

// oldNodes names the nodes that remain in the old cluster. p is nil for a resumed recovery.
func oldNodes(p *recovery.Plan) string {
	if p == nil || len(p.OldNodes()) == 0 {
		return "any other node of the old cluster"
	}
	return "the other nodes of the old cluster (" + strings.Join(p.OldNodes(), ", ") + ")"
}

// recoverError adds the exit code and the hint.
func recoverError(c *cli.Context, err error) error {
	switch {
	case errors.Is(err, node.ErrLocked):
		return fault.WithHint(fault.WithCode(fault.Locked, err), "stop the node first")
	case c.Err() != nil:
		return fault.WithCode(fault.Interrupted, err)
	}
	return err
}

// damagedCopies returns an error if a table has lost a copy to damage. p may be nil.
func damagedCopies(p *recovery.Plan) error {
	if p == nil {
		return nil
	}
	var names []string
	for _, t := range p.Tables {
		if len(t.Unreadable) > 0 {
			names = append(names, t.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	err := fmt.Errorf("damaged copies are left out, so these tables may lack rows: %s", strings.Join(names, ", "))
	return fault.WithHint(fault.WithCode(fault.Degraded, err), "the other tables are not affected; `tidal backup restore FILE --table NAME` restores one from a backup")
}

func survivorDirs(c *cli.Context) ([]string, error) {
	if _, err := console.Args(c); err != nil {
		return nil, err
	}
	var dirs []string
	for _, dir := range c.StringSlice("data") {
		dir = filepath.Clean(dir)
		if !slices.ContainsFunc(dirs, func(other string) bool { return sameDirectory(dir, other) }) {
			dirs = append(dirs, dir)
		}
	}
	if len(dirs) == 0 {
		return nil, fault.WithHint(fault.Usagef("cluster recover: --data is missing"), "use node.data from the configuration of a surviving node")
	}
	return dirs, nil
}

// sameDirectory reports whether two paths lead to one directory, which could not be locked twice.
func sameDirectory(a, b string) bool {
	first, err1 := os.Stat(a)
	second, err2 := os.Stat(b)
	return err1 == nil && err2 == nil && os.SameFile(first, second)
}

func (a *app) resumeRecovery(c *cli.Context, dir string) (recoverOut, error) {
	a.Notef("An interrupted recovery of %s has built the new database, which only remains to be moved into place.", dir)
	a.Notef("%s\n%s", archiverStops, pinnedJobsStop)
	if c.Bool("dry-run") {
		return recoverOut{}, nil
	}
	result, err := recovery.Resume(dir)
	return recoverOut{Recovered: &result}, err
}

func (a *app) runRecovery(c *cli.Context, dirs []string, format string) (recoverOut, error) {
	levels, err := a.Levels()
	if err != nil {
		return recoverOut{}, err
	}
	plan, err := recovery.NewPlan(c.Context, dirs, levels)
	if err != nil {
		return recoverOut{}, err
	}
	defer plan.Close()
	screen := *a
	if format == console.FormatJSON {
		screen.Stdout = a.Stderr // the operator needs the report before the question
	}
	if err = screen.showRecoveryPlan(plan); err != nil || c.Bool("dry-run") {
		return recoverOut{Plan: plan}, err
	}
	if err = plan.CheckWritable(); err != nil {
		return recoverOut{}, err
	}
	question := "Node " + plan.Survivors[0].Node + " leaves the old cluster for good. All nodes of the old cluster must be stopped, and kept from booting."
	if err = a.Confirm(c, question, plan.Cluster); err != nil {
		return recoverOut{}, err
	}
	progress := a.NewProgressLine()
	defer progress.End()
	result, err := plan.Execute(c.Context, recovery.Options{Version: a.Version, Levels: levels, Progress: progress.Show})
	return recoverOut{plan, &result}, err
}

func (a *app) showRecoveryPlan(p *recovery.Plan) error {
	a.Notef("Cluster %s, id %s", p.Cluster, p.ClusterID)
	for _, s := range p.Survivors {
		contact := "no recorded contact with another node"
		if !s.LastContact.IsZero() {
			contact = "last recorded contact with another node at " + s.LastContact.Format(time.RFC3339)
		}
		a.Notef("  node %s: %s, %s", s.Node, s.Data, contact)
	}
	for _, absent := range p.Absent {
		a.Notef("  node %s: no disk given", absent)
	}
	var rows [][]string
	var notes []string
	for _, t := range p.Tables {
		rows = append(rows, recoveryRow(&t))
		for _, damage := range t.Unreadable {
			notes = append(notes, fmt.Sprintf("A copy of table %s cannot be read: %s", t.Name, damage))
		}
		if t.Copy != nil && t.Replicas != 0 && t.Replicas != api.DefaultReplicas {
			notes = append(notes, fmt.Sprintf("Table %s had %s, and gets the default count.", t.Name, plural.Count(t.Replicas, "replica")))
		}
	}
	if p.RaisesLevel() {
		notes = append(notes, "The feature level rises. Install this release on the node before you start it, because an older one may not read the data.")
	}
	err := a.WriteTable([]string{"TABLE", "NEWEST COPY", "ROWS", "UNCONFIRMED", "MAY BE MISSING"}, rows)
	a.Notef("%s", strings.Join(append(notes,
		"Unconfirmed log entries are kept, though their clients may have received an error.",
		"Tables that are not listed are not recovered.",
		archiverStops, pinnedJobsStop,
		"Keep "+oldNodes(p)+" from booting: disable the service, or erase the data directory.", secondCluster), "\n"))
	return err
}

func recoveryRow(t *recovery.Table) []string {
	if t.Copy == nil && len(t.Unreadable) > 0 {
		return []string{t.Name, "-", "-", "-", "the whole table: no copy can be read"}
	}
	if t.Copy == nil {
		return []string{t.Name, "-", "-", "-", "the whole table: it was on " + strings.Join(t.Holders, ", ")}
	}
	missing := "writes after version " + t.Copy.CompleteTo.String()
	switch {
	case t.Copy.Fenced:
		missing = "any row: this copy differed from the other replicas"
	case t.Copy.Filling:
		missing += ", possibly most rows: this copy was still being filled"
	}
	return []string{t.Name, t.Copy.Node, phrase.Number(uint64(t.Copy.Rows)), phrase.Number(t.Copy.Unconfirmed), missing}
}

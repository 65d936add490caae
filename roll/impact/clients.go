package impact

import (
	"context"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/inquiry"
	"tidal/node/kit/escape"
	"tidal/node/kit/phrase"
	"tidal/node/kit/poll"
	"tidal/node/kit/progress"
)

// idleAfter is the time without a request after which a client does not count as a user of a table.
const idleAfter = 24 * time.Hour

// Traffic returns the use of each table by each client, and warns of the members that do not answer.
func Traffic(ctx context.Context, notes phrase.Notes, cl *client.Client) []api.ClientTraffic {
	ctx, cancel := progress.WithTimeout(ctx, patience)
	defer cancel()
	s, err := cl.Status(ctx)
	if err != nil {
		notes.Notef("warning: it is unknown which clients this hurts: %v", err)
		return nil
	}
	ask := func(ctx context.Context, _, address string) (api.Traffic, error) { return cl.Traffic(ctx, address) }
	var all api.Traffic
	for _, answer := range inquiry.AskEach(ctx, s.Members, poll.AnswerTime, ask) {
		if answer.Err != nil {
			notes.Notef("warning: node %s does not report its clients, which this may hurt", answer.Node)
		}
		all.Add(&answer.Value)
	}
	return slices.DeleteFunc(all.Clients, func(c api.ClientTraffic) bool {
		return c.Table == "" || (c.Watches == 0 && time.Since(c.Last) > idleAfter)
	})
}

// WarnOfRefusals names the clients whose use of a table a change refuses.
func WarnOfRefusals(ctx context.Context, notes phrase.Notes, cl *client.Client, refuses func(api.ClientTraffic) bool) {
	warn(notes, refusalWarnings(Traffic(ctx, notes, cl), refuses))
}

func refusalWarnings(traffic []api.ClientTraffic, refuses func(api.ClientTraffic) bool) []string {
	var uses []string
	for _, c := range traffic {
		if refuses(c) {
			uses = append(uses, "client "+escape.Printable(c.Client)+" on table "+c.Table)
		}
	}
	if len(uses) == 0 {
		return nil
	}
	slices.Sort(uses)
	return []string{"this refuses requests of " + phrase.FirstFew(uses)}
}

// WarnOfConfinement names the backups that stop when a client is confined, unless it is confined already.
func WarnOfConfinement(ctx context.Context, notes phrase.Notes, cl *client.Client, name string) {
	const patience = 2 * time.Second // The request only decides on a note.
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	list, err := cl.Access(ctx)
	if err != nil {
		return
	}

	confined := list.NoAccess
	if i := slices.IndexFunc(list.Clients, func(x api.Access) bool { return x.Client == name }); i >= 0 {
		confined = !list.Clients[i].HasAllTables()
	}
	if !confined {
		notes.Notef("note: if client %s runs the archiver or backs up the whole cluster, this stops that", name)
	}
}

// WarnOfGrant names the backups that a grant stops, and the tables in use that it takes from its client or from its etcd calls.
func WarnOfGrant(ctx context.Context, notes phrase.Notes, cl *client.Client, name string, g api.AccessGrant) {
	if !slices.Contains(g.Tables, api.AllTables) {
		WarnOfConfinement(ctx, notes, cl, name)
	}
	list, _ := cl.Access(ctx) // the grant reports a failure
	warn(notes, grantWarnings(Traffic(ctx, notes, cl), list.Clients, name, g))
}

func grantWarnings(traffic []api.ClientTraffic, present []api.Access, name string, g api.AccessGrant) []string {
	confined := false
	etcdTable := api.DefaultEtcdTable
	if i := slices.IndexFunc(present, func(x api.Access) bool { return x.Client == name }); i >= 0 {
		confined = !present[i].HasAllTables()
		etcdTable = present[i].Etcd
	}
	own := slices.DeleteFunc(slices.Clone(traffic), func(c api.ClientTraffic) bool { return c.Client != name })
	var warnings []string
	redirects := g.Etcd && g.Tables[0] != etcdTable
	if redirects && slices.ContainsFunc(own, func(c api.ClientTraffic) bool { return c.Table == etcdTable }) {
		warnings = append(warnings, fmt.Sprintf("this redirects the etcd calls of client %s from table %s, which it uses, to table %s", name, etcdTable, g.Tables[0]))
	}
	refuses := func(c api.ClientTraffic) bool {
		if slices.Contains(g.Tables, c.Table) || slices.Contains(g.Tables, api.AllTables) {
			return c.Writes > 0 && g.Role == api.RoleReader.String()
		}
		return !confined // its first grant takes all other tables from a client
	}
	return append(warnings, refusalWarnings(own, refuses)...)
}

// WarnOfAbsentTables names the granted tables that do not exist. A grant may precede its table, but a misspelt name
// would leave the client without the table that was meant, and give it a later one of that name.
func WarnOfAbsentTables(ctx context.Context, notes phrase.Notes, cl *client.Client, name string, granted []string) {
	ctx, cancel := progress.WithTimeout(ctx, patience)
	defer cancel()

	for _, table := range granted {
		if table == api.AllTables {
			continue
		}
		_, err := cl.Table(ctx, table)
		switch {
		case api.CodeOf(err) == api.CodeTableNotFound:
			notes.Notef("warning: table %s does not exist yet. If the name is wrong, `tidal access revoke %s --table %[1]s` takes the grant back", table, name)
		case err != nil:
			notes.Notef("warning: it is unknown whether table %s exists: %v", table, err)
		}
	}
}

// WarnOfRestore names the clients without grants that the grants of a backup, or its default none, close out.
func WarnOfRestore(ctx context.Context, notes phrase.Notes, cl *client.Client, saved []api.Access, noAccess bool) {
	list, _ := cl.Access(ctx) // the restore reports a failure
	warn(notes, restoreWarnings(Traffic(ctx, notes, cl), &list, saved, noAccess))
}

func restoreWarnings(traffic []api.ClientTraffic, present *api.AccessList, saved []api.Access, noAccess bool) []string {
	return refusalWarnings(traffic, func(c api.ClientTraffic) bool {
		named := func(x api.Access) bool { return x.Client == c.Client }
		if c.Client == present.Caller || slices.ContainsFunc(present.Clients, named) {
			return false
		}
		i := slices.IndexFunc(saved, named)
		if i < 0 {
			return noAccess
		}
		role := saved[i].RoleOn(c.Table)
		return role == api.RoleNone || (role == api.RoleReader && c.Writes > 0)
	})
}

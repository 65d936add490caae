package view

import (
	"context"
	"slices"
	"time"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
)

// notePatience bounds a request that only decides on a note.
const notePatience = 2 * time.Second

// OldRelease is a release whose backup command fails with a setting that came later. Its value is the
// release's feature level.
type OldRelease uint64

// The releases whose backup jobs a setting can stop.
const (
	Release020 OldRelease = 2
	Release030 OldRelease = 3
)

func (r OldRelease) String() string {
	return map[OldRelease]string{Release020: "0.2.0", Release030: "0.3.0"}[r]
}

// NoteOldBackups says that a setting stops the backup jobs of a release, because a roll does not
// upgrade their binaries. It says nothing to a cluster that was created by a later release. Older nodes
// do not report how their cluster was created, so they always get the note.
func NoteOldBackups(ctx context.Context, a shell.App, cl *client.Client, release OldRelease, setting string) {
	ctx, cancel := context.WithTimeout(ctx, notePatience)
	defer cancel()
	level, err := cl.Level(ctx)
	if err != nil || level.Initial > uint64(release) {
		return
	}
	a.Notef("note: backup jobs of release %s or earlier fail with %s; upgrade them, if you have any", release, setting)
}

// NoteFirstHistory is NoteOldBackups before a cluster gets its first history table.
func NoteFirstHistory(ctx context.Context, a shell.App, cl *client.Client) {
	ctx, cancel := context.WithTimeout(ctx, notePatience)
	defer cancel()
	tables, err := cl.Tables(ctx)
	if err == nil && !slices.ContainsFunc(tables, func(t api.Table) bool { return t.History != "" }) {
		NoteOldBackups(ctx, a, cl, Release020, "history tables")
	}
}

// NoteGrant names the backups that a grant stops.
func NoteGrant(ctx context.Context, a shell.App, cl *client.Client, name string, g api.AccessGrant) {
	if slices.Contains(g.Tables, api.AllTables) {
		NoteOldBackups(ctx, a, cl, Release030, "a grant on '*'")
		return
	}
	NoteConfinement(ctx, a, cl, name)
}

// NoteConfinement names the backups that stop when a client is confined, unless it is confined already.
func NoteConfinement(ctx context.Context, a shell.App, cl *client.Client, name string) {
	ctx, cancel := context.WithTimeout(ctx, notePatience)
	defer cancel()
	list, err := cl.Access(ctx)
	if err != nil {
		return
	}
	if len(list.Clients) == 0 {
		NoteOldBackups(ctx, a, cl, Release020, "grants")
	}
	confined := list.NoAccess
	if i := slices.IndexFunc(list.Clients, func(x api.Access) bool { return x.Client == name }); i >= 0 {
		confined = !list.Clients[i].HasAllTables()
	}
	if !confined {
		a.Notef("note: if client %s runs the archiver or backs up the whole cluster, this stops that", name)
	}
}

package events

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/inquiry"
	"tidal/node/kit/escape"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/sleep"
)

const (
	pollEvery    = 500 * time.Millisecond
	membersEvery = 20 // polls
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal events`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:      "events",
		Usage:     "list what has happened in the cluster, and which client did it",
		UsageText: "tidal events [--client NAME] [--table NAME] [--kind KIND] [--follow]",
		Description: "Each node keeps its last 1,024 events until it restarts. Its log has all of them, and an audit line for each\n" +
			"administrative request. If a node does not answer, its own events are missing, and the exit code is 10.",
		Flags: append(console.ConnectFlags(), console.FormatFlag(console.FormatTable, console.FormatJSON, console.FormatLines),
			&cli.StringFlag{Name: "client", Usage: "list only the events of the client `NAME`"},
			&cli.StringFlag{Name: "table", Usage: "list only the events of the table `NAME`"},
			&cli.StringSliceFlag{Name: "kind", Usage: "list only the events of this `KIND`, such as admin or forbidden (may be repeated)"},
			&cli.BoolFlag{Name: "follow", Usage: "go on with new events until interrupted"}),
		Action: a.events,
	}
}

// selection holds the flags that choose events.
type selection struct {
	client, table string
	kinds         []string
}

func selectionOf(c *cli.Context) (selection, error) {
	s := selection{c.String("client"), c.String("table"), c.StringSlice("kind")}
	for _, kind := range s.kinds {
		if !slices.Contains(api.EventKinds(), api.EventKind(kind)) {
			return s, fault.WithHint(fault.Usagef("events: --kind is %q", kind), fmt.Sprintf("the kinds are %s", api.EventKinds()))
		}
	}
	var err error
	if c.IsSet("client") {
		err = api.CheckClient(s.client)
	}
	if c.IsSet("table") {
		err = cmp.Or(err, api.CheckTable(s.table))
	}
	return s, fault.WithCode(fault.Usage, err)
}

func (s *selection) apply(list []api.Event) []api.Event {
	return api.FoldEvents(slices.DeleteFunc(list, func(e api.Event) bool {
		otherClient := s.client != "" && e.Client != s.client
		otherTable := s.table != "" && !slices.Contains(e.Tables, s.table)
		return otherClient || otherTable || (len(s.kinds) > 0 && !slices.Contains(s.kinds, string(e.Kind)))
	}))
}

func (a *app) events(c *cli.Context) error {
	selected, err := selectionOf(c)
	if err != nil {
		return err
	}
	if c.Bool("follow") && console.Format(c) == console.FormatJSON {
		return fault.WithHint(fault.Usagef("events: --follow never ends a JSON document"), "use -o ndjson")
	}
	q, err := a.Open(c)
	if err != nil {
		return err
	}
	defer q.Client.Close()
	k := inquiry.NewEventCollector(q.Client)
	if err = k.FindMembers(c.Context); err != nil {
		return err
	}
	if c.Bool("follow") {
		return a.follow(c, k, &selected)
	}
	list, incomplete := k.Collect(c.Context)
	list = selected.apply(list)
	if len(list) == 0 {
		a.Notef("no event matches; a node keeps its last 1,024 events until it restarts, and its log has all of them")
	}
	return cmp.Or(a.print(q.Format, list), incomplete)
}

// follow prints new events until the command is interrupted. It outlasts the restart of any node.
func (a *app) follow(c *cli.Context, k *inquiry.EventCollector, selected *selection) error {
	for polls, complete := 1, true; ; polls++ {
		list, incomplete := k.Collect(c.Context)
		joined := slices.ContainsFunc(list, func(e api.Event) bool { return e.Kind == api.EventNodeJoined })
		if err := a.print(console.Format(c), selected.apply(list)); err != nil {
			return err
		}
		if !sleep.For(c.Context, pollEvery) {
			return c.Err()
		}
		if incomplete != nil && complete {
			a.Notef("warning: %v", incomplete)
		}
		complete = incomplete == nil
		if joined || polls%membersEvery == 0 {
			_ = k.FindMembers(c.Context) // the known members stay
		}
	}
}

func (a *app) print(format string, list []api.Event) (err error) {
	if format == console.FormatJSON {
		return a.WriteJSON(append([]api.Event{}, list...))
	}
	for i := 0; i < len(list) && err == nil; i++ {
		e := &list[i]
		line := fmt.Sprintf("%s  %s  %-13s  %s", phrase.TimeText(e.Time), e.Node, e.Kind, e)
		if format == console.FormatLines {
			encoded, _ := json.Marshal(e) //nolint:errchkjson // it was decoded from JSON
			line = escape.JSON(string(encoded))
		}
		_, err = fmt.Fprintln(a.Stdout, escape.Controls(line))
	}
	return err
}

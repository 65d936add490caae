package clients

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/inquiry"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/escape"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
)

const (
	answerTime = 3 * time.Second
	// manyConnections is the number from which a note names the largest holder, who may have no row.
	manyConnections = 100
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal clients`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:      "clients",
		Usage:     "show the load, refusals and watches of each client on each table",
		UsageText: "tidal clients [--sort COLUMN] [--filter TEXT] [--limit N] [--slow]",
		Description: "LOAD is the mean number of requests in progress, plus the watches that are behind. Rates and P99 cover the last\n" +
			"5 to 10 seconds, and REFUSED the time since each node's start. BEHIND is the lag of the slowest watch, in revisions.\n" +
			"CONNS counts the client's connections, whatever their tables. With --slow, ROWS measures work: each stored key\n" +
			"that a request reads or writes counts once, and once more for each KiB.\n" +
			"If a node does not answer, its clients are missing, and the exit code is 10.",
		Flags: append(console.ConnectFlags(), console.OutputFlag(),
			&cli.StringFlag{Name: "sort", Usage: "sort by `COLUMN`, or by -COLUMN in reverse: " + strings.Join(api.TrafficColumns(), ", "), Value: "-load"},
			&cli.StringFlag{Name: "filter", Usage: "show the clients that match `TEXT`: a part of the name, or a condition such as table=orders or refused>0"},
			&cli.IntFlag{Name: "limit", Usage: "show at most `N` rows; 0 shows all", Value: 30},
			&cli.BoolFlag{Name: "slow", Usage: "show the latest slow requests instead, with where they waited"}),
		Action: a.clients,
	}
}

func (a *app) clients(c *cli.Context) error {
	filter, err := api.ParseFilter(c.String("filter"), api.TrafficColumns())
	if err == nil {
		_, _, err = api.ParseSort(c.String("sort"), api.TrafficColumns())
	}
	if err != nil {
		return fault.WithCode(fault.Usage, err)
	}
	limit := c.Int("limit")
	if limit < 0 {
		return fault.Usagef("clients: --limit is %d: want 0 or more", limit)
	}
	q, err := a.Open(c)
	if err != nil {
		return err
	}
	defer q.Client.Close()
	overview, err := q.Client.Overview(c.Context, api.TableQuery{})
	if err != nil {
		return fmt.Errorf("ask for the members: %w", err)
	}
	answers := inquiry.AskEach(c.Context, overview.Status.Members, answerTime, func(ctx context.Context, _, address string) (api.Traffic, error) {
		return q.Client.Traffic(ctx, address)
	})
	incomplete := inquiry.Incomplete(answers)
	if incomplete != nil && fault.CodeOf(incomplete) != fault.Degraded {
		return incomplete
	}
	all := api.Traffic{Clients: []api.ClientTraffic{}, Slow: []api.SlowRequest{}}
	for i := range answers {
		all.Add(&answers[i].Value)
	}
	_ = all.Sort(c.String("sort")) // checked above
	keepMatching(&all, filter)
	return cmp.Or(a.print(c, &all, cmp.Or(limit, math.MaxInt)), incomplete)
}

// keepMatching keeps the clients that match a filter, and their slow requests.
func keepMatching(t *api.Traffic, f api.Filter) {
	if f.Empty() {
		return
	}
	t.Clients = slices.DeleteFunc(t.Clients, func(c api.ClientTraffic) bool { return !f.Match(c.Client, c.Field) })
	t.Slow = slices.DeleteFunc(t.Slow, func(r api.SlowRequest) bool {
		return !slices.ContainsFunc(t.Clients, func(c api.ClientTraffic) bool { return c.Client == r.Client && c.Table == r.Table })
	})
}

func (a *app) print(c *cli.Context, t *api.Traffic, limit int) error {
	hidden := len(t.Clients) - limit
	if c.Bool("slow") {
		hidden = len(t.Slow) - limit
	}
	json := console.Format(c) == console.FormatJSON
	if !json || c.IsSet("limit") {
		t.Clients = t.Clients[:min(len(t.Clients), limit)]
		t.Slow = t.Slow[:min(len(t.Slow), limit)]
	}
	if json {
		return a.WriteJSON(t)
	}
	write := a.writeClients
	if c.Bool("slow") {
		write = a.writeSlow
	}
	err := write(t)
	if hidden > 0 {
		a.Notef("%s not shown: --limit 0 shows all", plural.Count(hidden, "more row"))
	}
	return err
}

func (a *app) writeClients(t *api.Traffic) error {
	var rows [][]string
	for i := range t.Clients {
		c := &t.Clients[i]
		p99 := "-"
		refused := "0"
		if len(c.Recent.Buckets) > 0 {
			p99 = durationText(c.Recent.Quantile(0.99))
		}
		if code := c.MainRefusal(); code != "" {
			refused = fmt.Sprintf("%s (%s)", c.Field("refused").Text, code)
		}
		rows = append(rows, []string{
			cmp.Or(c.Client, "(others)"), phrase.OrDash(c.Table), fmt.Sprintf("%.2f", c.Load), fmt.Sprintf("%.1f", c.Requests), fmt.Sprintf("%.1f", c.Writes),
			bytesize.Text(int64(c.Received)), bytesize.Text(int64(c.Sent)), p99, refused,
			strconv.FormatInt(c.Watches, 10), strconv.FormatInt(c.WatchLag, 10), phrase.OrDash(c.Address), strconv.FormatInt(t.Connections[c.Client], 10),
		})
	}
	err := a.WriteTable([]string{"CLIENT", "TABLE", "LOAD", "REQ/S", "WRITES/S", "IN/S", "OUT/S", "P99", "REFUSED", "WATCHES", "BEHIND", "ADDRESS", "CONNS"}, rows)
	largest := ""
	for client, count := range t.Connections {
		if count > t.Connections[largest] {
			largest = client
		}
	}
	if count := t.Connections[largest]; count >= manyConnections {
		a.Notef("client %s holds the most connections: %d", escape.Printable(largest), count)
	}
	if len(t.Slow) > 0 {
		a.Notef("the last slow request was at %s: --slow shows where it waited", phrase.TimeText(t.Slow[0].Time))
	}
	return err
}

func (a *app) writeSlow(t *api.Traffic) error {
	var rows [][]string
	for i := range t.Slow {
		r := &t.Slow[i]
		rows = append(rows, []string{
			phrase.TimeText(r.Time), r.Client, phrase.OrDash(r.Table), phrase.OrDash(r.Op), durationText(r.Micros), r.Waits(),
			strconv.Itoa(r.Rows), bytesize.Text(r.Received + r.Sent), r.Node, phrase.OrDash(r.Owner), cmp.Or(string(r.Code), "ok"), phrase.OrDash(r.Key),
		})
	}
	return a.WriteTable([]string{"TIME", "CLIENT", "TABLE", "OP", "TOOK", "STAGES", "ROWS", "BYTES", "NODE", "OWNER", "RESULT", "KEY"}, rows)
}

func durationText(micros int64) string {
	d := time.Duration(micros) * time.Microsecond
	if d < 10*time.Millisecond {
		return d.Round(100 * time.Microsecond).String()
	}
	return d.Round(time.Millisecond).String()
}

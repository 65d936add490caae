package tui

import (
	"context"
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
)

// These constants limit how often the dashboard reads a table's content, and how much it keeps.
const (
	contentEvery = time.Second // polling interval
	pageRows     = 200
	changesHeld  = 500
	valueHeld    = 16 << 10 // bytes kept of each value
)

// rowSource is a Source that also reads the content of tables. *client.Client is one.
type rowSource interface {
	Page(ctx context.Context, table string, o client.ScanOptions) (client.Page, error)
	Watch(ctx context.Context, table string, o client.WatchOptions) iter.Seq2[api.Revision, error]
	Locks(ctx context.Context, table string) (api.LockList, error)
}

// focus tells the feed which extra data the current view needs, such as one page of a table's rows.
// With the zero value, the feed reads no extra data.
type focus struct {
	view   view // view is viewRows, viewChanges or viewClients, or viewTable to read a table's locks.
	table  string
	prefix string
	after  string // the page begins after this key
}

// content holds the data read for a focus.
type content struct {
	focus focus
	read  bool  // a request has succeeded
	err   error // the error of the last request
	// entries holds a page of rows in key order, or changes with the oldest first.
	entries []entry
	// next is the key after which the next page begins. It is empty on the last page.
	next    string
	locks   []api.Lock
	traffic traffic
}

// entry is a table's row, or a change to a row.
type entry struct {
	key     string
	value   string // up to valueHeld bytes
	size    int
	version api.Version
	deleted bool
	at      time.Time // when the change arrived; zero for a row
}

func newEntry(key string, value []byte, version api.Version) entry {
	return entry{key: key, value: string(value[:min(len(value), valueHeld)]), size: len(value), version: version}
}

// setFocus selects the content to read.
func (f *feed) setFocus(to focus) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.picture.content.focus != to {
		f.mu.picture.content = content{focus: to}
		select {
		case f.refocus <- struct{}{}:
		default:
		}
	}
}

// followFocus polls the content for the current focus, and starts over whenever the focus changes.
// It returns when ctx ends.
func (f *feed) followFocus(ctx context.Context) {
	rows, hasRows := f.src.(rowSource)
	clients, hasClients := f.src.(trafficSource)
	for ctx.Err() == nil {
		reading, stop := context.WithCancel(ctx)
		switch of := f.snapshot(time.Now()).content.focus; {
		case of.view == viewClients && hasClients:
			f.tasks.Go(func() { f.pollTraffic(reading, clients) })
		case of.table != "" && hasRows:
			f.tasks.Go(func() { f.pollContent(reading, rows, of) })
		}
		select {
		case <-f.refocus:
		case <-ctx.Done():
		}
		stop()
	}
}

func (f *feed) pollContent(ctx context.Context, src rowSource, of focus) {
	// update stores the result of a request, unless the focus has changed in the meantime.
	update := func(err error, change func(*content)) {
		f.mu.Lock()
		defer f.mu.Unlock()
		if c := &f.mu.picture.content; c.focus == of && ctx.Err() == nil {
			if c.err = err; err == nil {
				c.read = true
				change(c)
			}
		}
	}
	// If the watch ends, it is not restarted. A new one would hide that changes were missed in
	// between.
	if of.view == viewChanges {
		o := client.WatchOptions{Prefix: of.prefix, Interrupted: func(err error) { update(err, nil) }}
		for r, err := range src.Watch(ctx, of.table, o) {
			update(err, func(c *content) { c.addChanges(r.Changes, time.Now()) })
		}
		return
	}
	for ; ctx.Err() == nil; sleep.For(ctx, max(contentEvery, f.interval)) {
		call, end := progress.WithTimeout(ctx, actionTimeout)
		if of.view == viewTable {
			list, err := src.Locks(call, of.table)
			update(err, func(c *content) { c.locks = list.Locks })
		} else {
			page, err := src.Page(call, of.table, client.ScanOptions{Prefix: of.prefix, After: of.after, Limit: pageRows})
			update(err, func(c *content) { c.setPage(&page.Page) })
		}
		end()
	}
}

func (c *content) setPage(p *api.Page) {
	c.entries = make([]entry, len(p.Rows))
	c.next = p.Next
	for i, row := range p.Rows {
		c.entries[i] = newEntry(row.Key, row.Value, row.Version)
	}
}

// addChanges records new changes. It never overwrites an entry, because earlier Pictures share the
// slice.
func (c *content) addChanges(changes []api.RowChange, now time.Time) {
	for _, change := range changes[max(0, len(changes)-changesHeld):] {
		e := newEntry(change.Key, change.Value, change.Version)
		e.deleted = change.Deleted
		e.at = now
		c.entries = append(c.entries, e)
	}
	if len(c.entries) > 2*changesHeld {
		c.entries = slices.Clone(c.entries[len(c.entries)-changesHeld:])
	}
}

// trafficEvery is the polling interval for the traffic of clients, while the screen shows it.
const trafficEvery = time.Second

// trafficSource is a Source that also reports the traffic of clients. *client.Client is one.
type trafficSource interface {
	Traffic(ctx context.Context, endpoint string) (api.Traffic, error)
}

// traffic is the sum of the nodes' traffic.
type traffic struct {
	api.Traffic

	missing []string // nodes that have not answered
}

// pollTraffic polls the clients' traffic and stores it in the picture, until ctx ends.
func (f *feed) pollTraffic(ctx context.Context, src trafficSource) {
	for ; ctx.Err() == nil; sleep.For(ctx, max(trafficEvery, f.interval)) {
		sum, err := f.fetchTraffic(ctx, src)
		f.mu.Lock()
		if c := &f.mu.picture.content; c.focus.view == viewClients && ctx.Err() == nil {
			c.traffic = sum
			c.err = err
			c.read = true
		}
		f.mu.Unlock()
	}
}

// fetchTraffic sums up the traffic of all nodes. If some do not answer, it returns the sum of the
// others, together with one of the errors.
func (f *feed) fetchTraffic(ctx context.Context, src trafficSource) (sum traffic, failure error) {
	ctx, cancel := progress.WithTimeout(ctx, 2*requestTimeout)
	defer cancel()
	f.mu.Lock()
	nodes := maps.Clone(f.mu.nodes)
	f.mu.Unlock()
	var asking sync.WaitGroup
	var mu sync.Mutex
	for id, node := range nodes {
		asking.Go(func() {
			t, err := src.Traffic(ctx, node.address)
			mu.Lock()
			defer mu.Unlock()
			sum.Add(&t)
			if err != nil {
				sum.missing = append(sum.missing, id)
				failure = err
			}
		})
	}
	asking.Wait()
	slices.Sort(sum.missing)
	return sum, failure
}

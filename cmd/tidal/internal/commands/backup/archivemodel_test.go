//go:build unix

package backup_test

import (
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/backup/archive"
	"tidal/node/backup/bucket"
	"tidal/node/client"
)

// precision is the time by which the manual lets a stated age be too low.
const precision = 5 * time.Second

// settingsItem stands beside the names of tables for the grants and the default limits.
const settingsItem = "(settings)"

// tableSettings has every setting of a table.
type tableSettings struct {
	replicas int
	history  api.History
	readOnly bool
	limits   api.TableLimits
	zones    api.Zones
}

// settingsOf returns the item with the settings of a table.
func settingsOf(table string) string { return table + " " + settingsItem }

// state is the content of a cluster.
type state struct {
	tables   map[string]map[string]string
	settings map[string]tableSettings
	clients  int // that have grants
	limit    int
}

// items returns texts for the rows and the settings of each table, and one for those of the cluster.
func (s *state) items() map[string]string {
	items := map[string]string{settingsItem: fmt.Sprint(s.clients, s.limit)}
	for name, rows := range s.tables {
		items[name] = fmt.Sprint(rows)
		items[settingsOf(name)] = fmt.Sprint(s.settings[name])
	}
	return items
}

// model has every state that the cluster has had.
type model struct {
	state

	past []period
}

// period is the longest time for which the cluster may have had a state.
type period struct {
	from, to time.Time
	items    map[string]string
}

func newModel() model {
	m := model{state: state{tables: map[string]map[string]string{}, settings: map[string]tableSettings{}}}
	m.past = []period{{items: m.items()}}
	return m
}

func (m *model) copyOfState() state {
	c := m.state
	c.settings = maps.Clone(m.settings)
	c.tables = map[string]map[string]string{}
	for name, rows := range m.tables {
		c.tables[name] = maps.Clone(rows)
	}
	return c
}

// had reports whether an item had a text between two times. That of a table which does not exist is "".
func (m *model) had(item, text string, from, to time.Time) bool {
	return slices.ContainsFunc(m.past, func(p period) bool {
		return p.items[item] == text && !p.from.After(to) && (p.to.IsZero() || !p.to.Before(from))
	})
}

// change records the state that f gives both the cluster and the model.
func (w *world) change(f func()) {
	began := time.Now().Truncate(time.Millisecond)
	f()
	w.model.past[len(w.model.past)-1].to = time.Now()
	w.model.past = append(w.model.past, period{from: began, items: w.model.items()})
	w.pass(2 * time.Millisecond)
}

func (w *world) create(table string, s api.TableSettings) {
	s.NoHistory = s.History == ""
	w.notef("create %s %+v", table, s)
	w.change(func() {
		_, _, err := w.cl.PutTable(w.Context(), table, s)
		w.check(err)
		w.model.tables[table] = map[string]string{}
		w.model.settings[table] = tableSettings{replicas: s.Replicas, history: s.History}
	})
}

func (w *world) drop(table string) {
	w.notef("drop %s", table)
	w.change(func() {
		w.check(w.cl.DropTable(w.Context(), table))
		delete(w.model.tables, table)
	})
}

// shorten keeps large values out of the model.
func shorten(value []byte) string {
	if len(value) > 16 {
		return fmt.Sprint("#", crc32.ChecksumIEEE(value))
	}
	return string(value)
}

func (w *world) put(table, key, value string) {
	w.notef("put %s %s=%s", table, key, shorten([]byte(value)))
	w.change(func() {
		_, err := w.cl.Put(w.Context(), table, key, []byte(value), client.WriteOptions{})
		w.check(err)
		w.model.tables[table][key] = shorten([]byte(value))
	})
}

func (w *world) remove(table, key string) {
	w.notef("remove %s %s", table, key)
	w.change(func() {
		w.check(w.cl.Delete(w.Context(), table, key, client.WriteOptions{}))
		delete(w.model.tables[table], key)
	})
}

func (w *world) changeSettings() {
	w.notef("a grant and a limit")
	w.change(func() {
		w.model.clients++
		_, err := w.cl.Grant(w.Context(), fmt.Sprint("app", w.model.clients), api.AccessGrant{Tables: []string{api.AllTables}, Role: "reader"})
		w.check(err)
	})
	w.change(func() {
		w.model.limit += 100_000
		_, err := w.cl.SetDefaults(w.Context(), api.DefaultsChange{Limits: api.LimitsChange{Writes: &w.model.limit}})
		w.check(err)
	})
}

func (w *world) compact(table string) {
	w.notef("compact %s", table)
	version, err := w.cl.CurrentVersion(w.Context(), table)
	w.check(err)
	if _, err = w.cl.Compact(w.Context(), table, version); api.CodeOf(err) != api.CodeCompacted {
		w.check(err)
	}
}

func (w *world) readOptions() archive.ReadOptions {
	return archive.ReadOptions{Progress: func(string, int64, int64) {}, Warn: func(message string) { w.notef("warning: %s", message) }}
}

// statusOf returns an error as a fault: the command fails with it. deep reads every object of the newest runs.
func (w *world) statusOf(store bucket.Store, deep bool) (status archive.Status) {
	a, err := archive.Open(w.Context(), store, archive.OpenOptions{Now: time.Now(), Newest: deep})
	switch {
	case err != nil:
	case deep:
		status, err = a.Verify(w.Context(), w.readOptions())
	default:
		status, err = a.Status()
	}
	if err != nil {
		status.Fault = err.Error()
	}
	return status
}

func (w *world) status() archive.Status { return w.statusOf(w.store.frozen(), false) }

// restored is the content that a restore would write.
type restored struct {
	*archive.Snapshot // closed

	items map[string]string
}

// restore reads a moment, or the end for the zero time.
func (w *world) restore(store bucket.Store, at time.Time) (restored, error) {
	a, err := archive.Open(w.Context(), store, archive.OpenOptions{Now: time.Now()})
	if err != nil {
		return restored{}, err
	}
	s, err := a.Prepare(w.Context(), archive.Target{Time: at}, w.readOptions())
	if err != nil {
		return restored{}, err
	}
	defer s.Close()
	got := state{tables: map[string]map[string]string{}, limit: s.Marks.Defaults.Limits.Writes, clients: len(s.Access)}
	got.settings = map[string]tableSettings{}
	for _, t := range s.Tables {
		got.settings[t.Name] = tableSettings{t.Replicas, t.History, t.ReadOnly, t.Limits, t.PreferredZones}
		got.tables[t.Name] = map[string]string{}
		for row, err := range t.Rows {
			w.check(err)
			got.tables[t.Name][row.Key] = shorten(row.Value)
		}
	}
	return restored{s, got.items()}, nil
}

// expectCurrent checks that the archive's end is the present state.
func (w *world) expectCurrent() restored {
	w.Helper()
	got, err := w.restore(w.store.frozen(), time.Time{})
	w.check(err)
	if want := w.model.items(); !maps.Equal(got.items, want) {
		w.Fatalf("run %s restores\n%v, and the cluster has\n%v", got.Run, got.items, want)
	}
	return got
}

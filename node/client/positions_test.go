//go:build unix

package client_test

import (
	"bufio"
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/client"
)

// keyedWrites has each kind of write that a client repeats under a key. All have the word in their requests.
func keyedWrites(ctx context.Context, c *client.Client, word string) []func() error {
	change := api.Change{Key: word}
	return []func() error{
		func() error {
			_, err := c.Import(ctx, "t", api.AppendChange(nil, &api.Change{Key: word + "/imported"}))
			return err
		},
		func() error { _, err := c.Put(ctx, "t", word, nil, client.WriteOptions{}); return err },
		func() error { _, err := c.Batch(ctx, "t", []api.Change{change}, client.BatchOptions{}); return err },
		func() error {
			_, err := c.Txn(ctx, "t", api.Txn{Then: []api.Operation{{Key: word, Delete: true}}}, client.BatchOptions{})
			return err
		},
		func() error { _, err := c.DeletePrefix(ctx, "t", word, client.BatchOptions{}); return err },
		func() error { return c.Delete(ctx, "t", word, client.WriteOptions{}) },
		func() error {
			_, err := c.Proxy(ctx, &api.Request{Op: api.OpPut, Table: "t", Key: word, ID: api.RequestID{1}})
			return err
		},
	}
}

func TestFirstCopyThatArrivesAfterItsKeyIsForgottenIsNotApplied(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	inSite(t, []int{1}, func(s *site) {
		c := s.client(client.Options{}, 1)
		var held []*link
		for i, write := range keyedWrites(s.Context(), c, "belated") {
			s.locked(func() {
				for _, l := range s.links {
					l.sent = nil
				}
			})
			s.silence(func(l *link) bool {
				if len(held) == i && bytes.Contains(l.sent, []byte("belated")) {
					held = append(held, l)
				}
				return slices.Contains(held, l)
			})
			s.check(write())
		}
		s.silence(nil)
		<-time.After(20 * time.Minute)
		newer, err := c.Put(s.Context(), "t", "belated", []byte("newer"), client.WriteOptions{})
		s.check(err)
		for _, l := range held {
			conn, err := s.dialer(0)(s.Context(), "tcp", addressOf(1))
			s.check(err)
			_, err = conn.Write(l.held)
			s.check(err)
			if status, _ := bufio.NewReader(conn).ReadString('\r'); !strings.Contains(status, "502") {
				s.Errorf("%.40q gets %q", l.held, status)
			}
			s.check(conn.Close())
		}
		if now, err := c.CurrentVersion(s.Context(), "t"); now != newer || len(held) != 7 {
			s.Errorf("%d late copies have moved the table from %s to %s: %v", len(held), newer, now, err)
		}
	})
}

func TestPositionsNeverFailAWrite(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	for _, streams := range []bool{false, true} {
		inSite(t, []int{1}, func(s *site) {
			c, other := s.client(client.Options{Streams: streams}, 1), s.client(client.Options{}, 1)
			for range 3 {
				put(s.T, c, "t")
			}
			if reads := s.sentByClients("rows/tidal-position"); reads != 1 {
				s.Errorf("%d reads of a position", reads)
			}
			put(s.T, other, "t")
			<-time.After(20 * time.Minute) // the table forgets that write
			put(s.T, c, "t")

			s.recreateTable()
			put(s.T, c, "t")

			_, err := other.SetLimits(s.Context(), "t", api.LimitsChange{Reads: new(1)})
			s.check(err)
			began := time.Now()
			for range 10 {
				put(s.T, s.client(client.Options{}, 1), "t")
			}
			if took := time.Since(began); took > time.Second {
				s.Errorf("under a limit of reads, the writes took %s", took)
			}
		})
	}
}

func (s *site) recreateTable() {
	admin := s.client(client.Options{}, 1)
	s.check(admin.DropTable(s.Context(), "t"))
	_, _, err := admin.PutTable(s.Context(), "t", api.TableSettings{NoHistory: true})
	s.check(err)
}

// The proxy names only the table of a position. A stream carries such a position too, which a header does not.
func TestWriteForADroppedTableDoesNotReachItsSuccessor(t *testing.T) {
	t.Parallel()
	inSite(t, []int{1}, func(s *site) {
		c := s.client(client.Options{Streams: true}, 1)
		old, err := c.Put(s.Context(), "t", "k", nil, client.WriteOptions{})
		s.check(err)
		s.recreateTable()
		put(s.T, c, "t")
		_, err = c.Put(s.Context(), "t", "k", nil, client.WriteOptions{Position: api.Position{Table: old.Table}})
		if api.CodeOf(err) != api.CodeTableNotFound {
			s.Errorf("the write ended with %v", err)
		}
	})
}

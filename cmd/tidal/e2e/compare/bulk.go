package main

import (
	"context"
	"math/rand/v2"
	"net/http"
	"time"
)

const bulkTables = 4

// bulk is a scenario with a number of rows of 6 KB, all of which are on each node.
type bulk struct{ rows int }

// measure loads the rows, and then rolls the cluster under a steady load.
func (b bulk) measure(ctx context.Context, t *trial) error {
	c, err := startTidal(ctx, t, nodes)
	if err != nil {
		return err
	}
	defer c.close()
	if err = c.createTables(ctx, bulkTables); err != nil {
		return err
	}
	rows := t.scaled(b.rows / bulkTables)
	rate, err := c.fill(ctx, tableNames(bulkTables), rows, largeValue)
	if err != nil {
		return err
	}
	t.record("bulk load, MB a second", rate, goal{})
	steady := load{clients: clients, rate: 200, do: func(ctx context.Context, n int) error {
		path := rowsPath(tableName(rand.IntN(bulkTables))) + "/" + rowKey(rand.IntN(rows))
		if n%5 == 0 {
			return c.call(ctx, n%nodes, http.MethodPut, path, randomValue(largeValue))
		}
		return c.call(ctx, n%nodes, http.MethodGet, path, nil)
	}}
	m, err := steady.lasting(ctx, 30*time.Second) // the bulk load has left compactions behind
	if err == nil {
		m, err = steady.during(ctx, func() error { return c.command(ctx, "roll", "--yes", "--settle", "2s") })
	}
	if err != nil {
		return err
	}
	t.record("longest wait in a roll, ms", m.latency(100), atMost(100))
	return nil
}

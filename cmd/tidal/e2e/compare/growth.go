package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
)

const (
	growthTables = 4
	window       = 5 * time.Second // of one p99
)

// measureGrowth loads 6.1 GB. Under a steady load, it then rolls the cluster, and moves a node's replicas to a new node.
func measureGrowth(ctx context.Context, t *trial) error {
	c, err := startTidal(ctx, t, nodes)
	if err != nil {
		return err
	}
	defer c.close()
	if err = c.createTables(ctx, growthTables); err != nil {
		return err
	}
	rows := t.scaled(1_000_000 / growthTables)
	rate, err := c.fill(ctx, tableNames(growthTables), rows, largeValue)
	if err != nil {
		return err
	}
	t.record("bulk load, MB a second", rate, goal{})
	steady := load{clients: clients, rate: 200, do: func(ctx context.Context, n int) error {
		path := rowsPath(tableName(rand.IntN(growthTables))) + "/" + rowKey(rand.IntN(rows))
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
	return measureJoin(ctx, c, steady)
}

func measureJoin(ctx context.Context, c *tidalCluster, steady load) error {
	before, err := steady.lasting(ctx, 6*window)
	if err != nil {
		return err
	}
	usual := median(before.windows(window)) // one stall of the machine must not raise it
	c.record("p99 before the copy, ms", usual, goal{})
	joining, err := steady.during(ctx, func() error { return c.replaceLastNode(ctx) })
	if err != nil {
		return err
	}
	slow := slices.DeleteFunc(joining.windows(window), func(p99 float64) bool { return p99 <= 2*usual })
	c.record("copy to a new node, s", joining.length.Seconds(), atMost(150))
	c.record("time with over twice that p99, s", float64(len(slow))*window.Seconds(), atMost(30))
	return nil
}

// replaceLastNode starts a node, and returns once it votes instead of the last founder in all tables.
func (c *tidalCluster) replaceLastNode(ctx context.Context) error {
	addrs, err := c.freePorts(1)
	if err != nil {
		return err
	}
	old, joiner := name(nodes-1), name(nodes)
	if err = c.startNode(nodes, addrs[0], "--cluster-join", strings.Join(c.urls(), ",")); err != nil {
		return err
	}
	for _, table := range tableNames(growthTables) {
		if err = c.until(ctx, "the move of table "+table, func(ctx context.Context) error {
			_, failed := c.native.MoveReplica(ctx, table, old, joiner)
			return failed
		}); err != nil {
			return err
		}
	}
	for _, table := range tableNames(growthTables) {
		if err = c.until(ctx, "the copy of table "+table, func(ctx context.Context) error {
			state, failed := c.native.Table(ctx, table)
			if failed == nil && slices.ContainsFunc(state.Replicas, func(r api.Replica) bool { return r.Node == old || !r.Voter }) {
				failed = fmt.Errorf("its replicas are %+v", state.Replicas)
			}
			return failed
		}); err != nil {
			return err
		}
	}
	return nil
}

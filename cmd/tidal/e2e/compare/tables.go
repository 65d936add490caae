package main

import (
	"context"
	"math/rand/v2"
	"net/http"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

const (
	plainTables = 6
	plainRows   = 16_000 // of each table
	batchRows   = 100
)

// tableTest is a load on tables without history.
type tableTest struct {
	name string
	rows int // of a request
	load load
}

// measureTables measures tidal's own protocols. NATS takes part in the writes only: its reads are not linearizable.
func measureTables(ctx context.Context, t *trial) error {
	const httpWrites = "writes a second"
	value := randomValue(smallValue)
	if t.store == natsJS {
		c, err := startNATS(ctx, t, plainTables)
		if err != nil {
			return err
		}
		defer c.close()
		return runTableTests(ctx, t, tableTest{httpWrites, 1, load{clients: clients, do: func(ctx context.Context, n int) error {
			table, key := anyRow()
			return c.request(ctx, n%nodes, table+"."+key, value)
		}}})
	}
	c, err := startTidal(ctx, t, nodes)
	if err != nil {
		return err
	}
	defer c.close()
	if err = c.createTables(ctx, plainTables); err != nil {
		return err
	}
	if _, err = c.fill(ctx, tableNames(plainTables), plainRows, smallValue); err != nil {
		return err
	}
	overHTTP := func(method string, body []byte) load {
		return load{clients: clients, do: func(ctx context.Context, n int) error {
			table, key := anyRow()
			return c.call(ctx, n%nodes, method, rowsPath(table)+"/"+key, body)
		}}
	}
	return runTableTests(ctx, t,
		tableTest{httpWrites, 1, overHTTP(http.MethodPut, value)},
		tableTest{"reads a second", 1, overHTTP(http.MethodGet, nil)},
		tableTest{"writes a second over streams", 1, load{clients: clients, do: func(ctx context.Context, _ int) error {
			table, key := anyRow()
			_, err := c.native.Put(ctx, table, key, value, client.WriteOptions{})
			return err
		}}},
		tableTest{"reads a second over streams", 1, load{clients: clients, do: func(ctx context.Context, _ int) error {
			table, key := anyRow()
			_, err := c.native.Get(ctx, table, key, client.ReadOptions{})
			return err
		}}},
		tableTest{"rows a second in batches", batchRows, load{clients: 16, do: func(ctx context.Context, n int) error {
			var body []byte
			first := rand.IntN(plainRows - batchRows)
			for i := range batchRows {
				body = api.AppendChange(body, &api.Change{Key: rowKey(first + i), Value: value})
			}
			return c.call(ctx, n%nodes, http.MethodPost, rowsPath(tableName(rand.IntN(plainTables))), body)
		}}},
	)
}

func anyRow() (table, key string) {
	return tableName(rand.IntN(plainTables)), rowKey(rand.IntN(plainRows))
}

func runTableTests(ctx context.Context, t *trial, tests ...tableTest) error {
	for _, test := range tests {
		if _, err := test.load.lasting(ctx, 500*time.Millisecond); err != nil { // opens the connections
			return err
		}
		m, err := test.load.lasting(ctx, 3*time.Second)
		if err != nil {
			return err
		}
		t.record(test.name, m.perSecond()*float64(test.rows), atLeast(1).times(release))
	}
	return nil
}

package node_test

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"

	"tidal/node/client"
)

// exportThrough exports the table t through some nodes, over and over, until the returned function is called. No export
// may be refused, or lack the row that is written first.
func (d dataset) exportThrough(ids ...string) (stop func()) {
	ctx, cancel := context.WithCancel(d.t.Context())
	written := d.put("t", "k", "v")
	var exporters sync.WaitGroup
	for _, id := range ids {
		exporters.Go(func() {
			for ctx.Err() == nil {
				export, err := d.cl.ExportWith(d.t.Context(), d.url(id), "t", client.ExportOptions{})
				if err != nil {
					d.t.Errorf("export through node %s: %v", id, err)
					return
				}
				for _, err := range export.Rows {
					if err != nil {
						d.t.Errorf("rows through node %s: %v", id, err)
					}
				}
				export.Close()
				if export.Position.Index < written.Index {
					d.t.Errorf("the export at %s lacks write %s", export.Position, written)
				}
			}
		})
	}
	return func() {
		cancel()
		exporters.Wait()
	}
}

func TestExportsWaitForAHandOver(t *testing.T) {
	t.Parallel()
	d := newDataset(t, "a", "b", "c")
	d.create("t", 0)
	stop := d.exportThrough("a", "b", "c")
	defer stop()
	for range 4 {
		var owner string
		d.await("the table has an owner", func() (bool, string) {
			owner = d.table("a", "t").Owner
			return owner != "", "it has none"
		})
		order := func(verb string) {
			t.Helper()
			if code, body, _ := d.do(http.MethodPost, owner, "/v1/node/"+verb, []byte("{}")); code/100 != 2 {
				t.Fatalf("%s node %s: %d %s", verb, owner, code, body)
			}
		}
		order("drain")
		d.await("another node owns the table", func() (bool, string) {
			now := d.table("a", "t").Owner
			return now != "" && now != owner, fmt.Sprintf("its owner is %q", now)
		})
		order("undrain")
	}
}

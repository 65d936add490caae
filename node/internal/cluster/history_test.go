package cluster_test

import (
	"strings"
	"testing"

	"tidal/node/api"
)

func TestEveryNodeHasAHistorySettingWhenTheCallReturns(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(1)
		table, err := b.at("a").admin.SetHistory(b.Context(), "t0", "120m")
		if err != nil || table.History != "2h" {
			b.Fatalf("got %+v, %v", table, err)
		}
		for _, node := range []string{"a", "b", "c"} {
			if info, _ := b.at(node).cluster.View().TableNamed("t0"); !info.History.On {
				t.Errorf("node %s lacks the setting", node)
			}
		}
	})
}

func TestHistoryBelowLevel3IsRefusedWithAHint(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.nodes["c"].onlyLevel1 = true
		b.up()
		b.create(1)
		for _, node := range []string{"a", "b"} {
			_, _, created := b.at(node).admin.CreateTable(b.Context(), "h", api.TableSettings{History: "1h"})
			_, changed := b.at(node).admin.SetHistory(b.Context(), "t0", "1h")
			for _, err := range []error{created, changed} {
				if api.CodeOf(err) != api.CodeConflict || !strings.Contains(api.AsError(err).Hint, "finalize") {
					t.Errorf("node %s: %v", node, err)
				}
			}
		}
	})
}

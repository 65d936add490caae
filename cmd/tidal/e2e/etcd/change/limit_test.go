package change_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/etcd/fleet"
)

func TestAPIServerAtTheSizeLimitRecoversByItsOwnDeletesAndCompaction(t *testing.T) {
	c, ctx := fleet.StartTidal(t, fleet.MutualTLS), t.Context()
	c.Run("tables", "limit", "etcd", "--size", "4MiB")
	s := startAPIServer(t, c.Site, "--etcd-compaction-interval=5s")
	create := func(ctx context.Context, i int) error {
		body := fmt.Sprintf(`{"metadata":{"name":"large-%d"},"data":{"a":%q}}`, i, strings.Repeat("v", 100<<10))
		return s.call(ctx, http.MethodPost, configMaps, body, nil)
	}
	created := 0
	err := create(ctx, created)
	for ; err == nil && created < 100; err = create(ctx, created) {
		created++
	}
	if !strings.Contains(fmt.Sprint(err), "database space exceeded") {
		t.Fatalf("after %d objects: %v", created, err)
	}
	t.Logf("after %d objects: %v", created, err)
	fleet.Must(t, s.call(ctx, http.MethodGet, configMaps+"/large-0", "", nil))
	for i := range created / 2 {
		fleet.Must(t, s.call(ctx, http.MethodDelete, fmt.Sprint(configMaps, "/large-", i), "", nil))
	}
	begun := time.Now()
	for i := range created / 4 { // more than a compaction without the deletes would make room for
		fleet.Await(t, "a create", func(ctx context.Context) error { return create(ctx, i) })
	}
	t.Logf("creates work again %v after the deletes", time.Since(begun).Round(time.Second))
}

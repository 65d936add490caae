package node_test

import (
	"net/http"
	"strings"
	"testing"
)

// The Go client makes this check too, so only a plain request shows that the node does.
func TestTableWithHistoryIsRefusedToAClientThatDeclinesHistory(t *testing.T) {
	t.Parallel()
	d := newDataset(t, "a")
	if status, body, _ := d.do(http.MethodPut, "a", "/v1/tables/books", []byte(`{}`)); status != http.StatusCreated {
		t.Fatalf("the creation: %d %s", status, body)
	}

	status, body, _ := d.do(http.MethodPut, "a", "/v1/tables/books", []byte(`{"no_history":true}`))
	if status != http.StatusConflict || !strings.Contains(string(body), "exists with history") {
		t.Errorf("the creation without history: %d %s", status, body)
	}
}

package shell_test

import (
	"fmt"
	"path/filepath"
	"sync"
	"testing"

	"tidal/cmd/tidal/internal/shell"
)

func TestContextsThatAreWrittenAtOnceAreAllKept(t *testing.T) {
	const writers = 20
	path := filepath.Join(t.TempDir(), "new", "config.toml")
	var writing sync.WaitGroup
	for i := range writers {
		writing.Go(func() {
			if _, err := shell.WriteContext(path, fmt.Sprint("c", i), shell.ClusterContext{Endpoints: []string{"http://127.0.0.1:1"}}); err != nil {
				t.Error(err)
			}
		})
	}
	writing.Wait()
	if file, err := shell.ReadContexts(path); err != nil || len(file.Clusters) != writers {
		t.Errorf("the file has %d of %d contexts: %v", len(file.Clusters), writers, err)
	}
}

package contexts_test

import (
	"fmt"
	"path/filepath"
	"sync"
	"testing"

	"tidal/roll/contexts"
)

func TestContextsThatAreWrittenAtOnceAreAllKept(t *testing.T) {
	const writers = 20
	path := filepath.Join(t.TempDir(), "new", "config.toml")
	var writing sync.WaitGroup
	for i := range writers {
		writing.Go(func() {
			if _, err := contexts.WriteContext(path, fmt.Sprint("c", i), contexts.ClusterContext{Endpoints: []string{"http://127.0.0.1:1"}}); err != nil {
				t.Error(err)
			}
		})
	}
	writing.Wait()
	if file, err := contexts.ReadContexts(path); err != nil || len(file.Clusters) != writers {
		t.Errorf("the file has %d of %d contexts: %v", len(file.Clusters), writers, err)
	}
}

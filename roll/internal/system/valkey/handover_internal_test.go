package valkey

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

// Valkey answers OK to CLUSTER FAILOVER at once, and may give that failover up later.
func TestFailoverThatDoesNotHappenIsNoHandover(t *testing.T) {
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	defer serving.Wait()
	defer listener.Close()
	serving.Go(func() { acceptOneFailover(listener) })

	recording := systemtest.Load(t, "9.1.0/healthy")
	replayed := replay(recording).(*cluster)
	replayed.recipe.Timeout = time.Minute
	replayed.recipe.Getenv = func(string) string { return "" }
	replayed.client = &client{recipe: replayed.recipe}
	replayed.failoverLimit = 4 * failoverInterval

	successor := replayed.recipe.Node("d")
	successor.Values["host"], successor.Values["port"], _ = net.SplitHostPort(listener.Addr().String())
	successor.Values[valueVerifyAddress] = "false" // The recording announces its former address.

	// The second attempt must wait, and so does not miss the listener.
	for range 2 {
		systemtest.Match(t, "the handover", fmt.Sprint(replayed.HandOver(t.Context(), system.HandoverRequest{Leader: "a", Preferred: []string{"d"}})), "d has not taken over.*")
	}
}

func acceptOneFailover(listener net.Listener) {
	connection, err := listener.Accept()
	if err != nil {
		return
	}
	defer connection.Close()
	defer listener.Close()

	for lines := bufio.NewScanner(connection); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), "FAILOVER") {
			_, _ = connection.Write([]byte("+OK\r\n")) // The test fails if this does not arrive.
		}
	}
}

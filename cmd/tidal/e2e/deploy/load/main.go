package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/client"
	"tidal/pki"
)

func main() {
	certs := flag.String("certs", "certs", "folder of `tidal certs gen`")
	journal := flag.String("journal", "acknowledged", "file of the acknowledged rows")
	crash := flag.Bool("crash", false, "report refused requests without failing")
	failover := flag.Bool("failover", false, "write with the Go client, which turns to the other nodes")
	flag.Parse()
	refused, err := run(*certs, *journal, flag.Args(), *failover)
	if err == nil && refused > 0 && !*crash {
		err = errors.New("requests were refused")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "load:", err)
		os.Exit(1)
	}
}

// run writes to the URLs of tables in turn.
func run(certs, journal string, tables []string, failover bool) (refused int, err error) {
	keys, err := pki.LoadClient(pki.ClientFiles(certs, "admin"), time.Now())
	if err != nil {
		return 0, err
	}
	earlier, err := os.ReadFile(journal)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return 0, err
	}
	secure := keys.ClientTLS(time.Minute)
	dial := freshPorts(len(strings.Fields(string(earlier))))
	web := &http.Transport{DialContext: dial, TLSClientConfig: secure, DisableKeepAlives: true}
	put := func(row string) error {
		_, refusal := call(web, http.MethodPut, row, row)
		return refusal
	}
	if failover {
		if put, err = putWithFailover(secure, tables); err != nil {
			return 0, err
		}
	}
	rows, refused := write(put, tables)
	if len(rows) == 0 {
		return refused, errors.New("nothing was written")
	}
	rows = append(rows, strings.Fields(string(earlier))...)
	if err = verify(&http.Transport{TLSClientConfig: secure, MaxIdleConnsPerHost: readers}, rows); err != nil {
		return refused, err
	}
	return refused, os.WriteFile(journal, []byte(strings.Join(rows, "\n")), 0o600)
}

// freshPorts returns a dialer that takes source ports in turn, after those of earlier runs. A port
// that is reused soon can match an old entry of the kernel's connection tracking, which sends the
// connection to a pod that is long gone.
func freshPorts(used int) func(ctx context.Context, network, address string) (net.Conn, error) {
	const first, count = 11_000, 20_000 // below the ephemeral range
	var n atomic.Int32
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		d := net.Dialer{LocalAddr: &net.TCPAddr{Port: first + (used+int(n.Add(1)))%count}}
		return d.DialContext(ctx, network, address)
	}
}

// putWithFailover returns a function that writes a row through a client with all endpoints. Each
// node is the first endpoint of one client, so that every failure of a node meets a client.
func putWithFailover(secure *tls.Config, tables []string) (func(row string) error, error) {
	const tablesPath = "/v1/tables/"
	var endpoints []string
	for _, table := range tables {
		endpoint, _, _ := strings.Cut(table, tablesPath)
		endpoints = append(endpoints, endpoint)
	}
	clients := map[string]*client.Client{}
	for i, first := range endpoints {
		cl, err := client.New(client.Options{Endpoints: slices.Concat(endpoints[i:], endpoints[:i]), TLS: secure})
		if err != nil {
			return nil, err
		}
		clients[first] = cl
	}
	return func(row string) error {
		endpoint, path, _ := strings.Cut(row, tablesPath)
		table, key, _ := strings.Cut(path, "/rows/")
		_, err := clients[endpoint].Put(context.Background(), table, key, []byte(row), client.WriteOptions{})
		return err
	}, nil
}

func write(put func(row string) error, tables []string) (rows []string, refused int) {
	stop := make(chan struct{})
	go func() {
		bufio.NewScanner(os.Stdin).Scan()
		close(stop)
	}()
	var (
		mu      sync.Mutex
		all     sync.WaitGroup
		longest time.Duration
	)
	for sent, tick := 0, time.Tick(time.Second/20); ; sent++ {
		select {
		case <-stop:
			all.Wait()
			fmt.Printf("load: %d requests, %d refused, longest %v\n", sent, refused, longest.Round(time.Millisecond))
			return rows, refused
		case <-tick:
		}
		row := tables[sent%len(tables)] + "/rows/" + rand.Text()
		all.Go(func() {
			began := time.Now()
			err := put(row)
			mu.Lock()
			defer mu.Unlock()
			longest = max(longest, time.Since(began))
			if err == nil {
				rows = append(rows, row)
			} else {
				refused++
				if refused <= 5 {
					fmt.Println("refused at", began.Format(time.TimeOnly), err)
				}
			}
		})
	}
}

const readers = 8

// verify reads rows, whose values are their URLs.
func verify(web *http.Transport, rows []string) error {
	var all errgroup.Group
	all.SetLimit(readers)
	for _, row := range rows {
		all.Go(func() error {
			value, err := call(web, http.MethodGet, row, "")
			if err == nil && value != row {
				err = fmt.Errorf("%s has the value %q", row, value)
			}
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return err
	}
	fmt.Printf("load: all %d rows read back\n", len(rows))
	return nil
}

func call(web *http.Transport, method, url, body string) (string, error) {
	req, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	res, err := (&http.Client{Transport: web, Timeout: 15 * time.Second}).Do(req)
	if err != nil {
		return "", err
	}
	defer res.Body.Close() //nolint:errcheck // it is only read
	text, err := io.ReadAll(res.Body)
	if res.StatusCode/100 != 2 {
		return "", fmt.Errorf("%s %s: %s %s", method, url, res.Status, text)
	}
	return string(text), err
}

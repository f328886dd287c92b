package identity

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/cluster/pki"
)

// This file is the HTTPS transport with which a node at a new address asks the servers to accept it, and
// probes whether another copy of the node still runs at the old address.

const (
	route = "/troupe/identity"
	// supportHeader distinguishes this handler's errors from those of an earlier release's API server.
	supportHeader = "Troupe-Identity"

	dialTimeout    = 1500 * time.Millisecond // allows one retransmission
	probeTimeout   = 4 * time.Second
	requestTimeout = 2 * probeTimeout // the server may probe meanwhile
	maxRequest     = 1 << 10
	maxResponse    = 1 << 20
)

// Handler serves the requests of nodes with respond, and passes other paths to next. It accepts
// a certificate that has expired but can be renewed, as that of a node that was down.
func Handler(store *pki.Store, next http.Handler, respond func(context.Context, pki.Identity, Request) (Response, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != route || r.TLS == nil {
			next.ServeHTTP(w, r)
			return
		}
		w.Header().Set(supportHeader, "1")
		sender, err := store.WhoRenews(*r.TLS)
		if err != nil || !sender.IsMachine() {
			http.Error(w, "this request needs a node's certificate", http.StatusForbidden)
			return
		}
		var request Request
		if err := json.NewDecoder(io.LimitReader(r.Body, maxRequest)).Decode(&request); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		response, err := respond(r.Context(), sender, request)
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_ = json.NewEncoder(w).Encode(response) // the client retries
	})
}

// Client sends requests with a node's certificate.
type Client struct{ Store *pki.Store }

// AskAll sends request to the addresses, and to those that the responses name. It calls onResponse, if
// not nil, as a response arrives, and returns the responses of all servers but the sender.
func (c Client) AskAll(ctx context.Context, addresses []string, request Request, onResponse func(Response)) (responses []Response) {
	var mu sync.Mutex
	var asking sync.WaitGroup
	asked := map[string]bool{request.Address: true}
	var askNew func([]string) // the caller holds mu
	askNew = func(addresses []string) {
		for _, address := range addresses {
			if asked[address] {
				continue
			}
			asked[address] = true
			asking.Go(func() {
				r, _, err := c.roundTrip(ctx, address, c.Store.ToServer("http/1.1"), request, requestTimeout)
				if err != nil || r.Machine == c.Store.Machine() {
					return
				}
				mu.Lock()
				defer mu.Unlock()
				responses = append(responses, r)
				if onResponse != nil {
					onResponse(r)
				}
				askNew(r.Addresses)
			})
		}
	}
	mu.Lock()
	askNew(addresses)
	mu.Unlock()
	asking.Wait()
	return responses
}

// Probe looks at address for a running agent of the node with the ID machine.
func (c Client) Probe(ctx context.Context, machine, address string) Sighting {
	config := c.Store.ToMachine(machine, "http/1.1")
	// Without this name, a worker node would forward the connection.
	config.ServerName = pki.MachineName
	r, presence, _ := c.roundTrip(ctx, address, config, Request{}, probeTimeout) // presence accounts for the error
	// A copy that is still waiting to be accepted does not act as the node.
	if r.Moving {
		presence = Absent
	}
	return Sighting{cmp.Or(r.Host, address), presence}
}

// ProbeAll probes the addresses concurrently, and returns the first result with the highest [Presence].
func (c Client) ProbeAll(ctx context.Context, machine string, addresses []string) (strongest Sighting) {
	sightings := make([]Sighting, len(addresses))
	var probing sync.WaitGroup
	for i, address := range addresses {
		probing.Go(func() { sightings[i] = c.Probe(ctx, machine, address) })
	}
	probing.Wait()
	for _, s := range sightings {
		if s.Presence > strongest.Presence {
			strongest = s
		}
	}
	return strongest
}

// roundTrip sends one request. Even with an error, the Presence shows whether an agent may run there.
func (c Client) roundTrip(ctx context.Context, address string, config *tls.Config, request Request, timeout time.Duration) (Response, Presence, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	raw, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", address)
	if err != nil {
		return Response{}, Absent, err
	}
	context.AfterFunc(ctx, func() { raw.Close() })
	conn := tls.Client(raw, config)
	if err := conn.Handshake(); err != nil {
		// An open port that times out may belong to a hung agent. Any other failure, such as another node's
		// certificate, counts as the absence of the expected node.
		if ctx.Err() != nil {
			return Response{}, Unresponsive, err
		}
		return Response{}, Absent, err
	}
	peer := conn.ConnectionState().PeerCertificates[0]
	r := Response{Address: address, Dialed: address, Machine: pki.MachineID(peer.RawSubjectPublicKeyInfo)}
	if err := exchange(conn, request, &r); err != nil {
		return Response{}, Unresponsive, err
	}
	return r, Running, nil
}

// exchange posts request on conn. For a release without this handler, it only sets into.Legacy.
func exchange(conn net.Conn, request Request, into *Response) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	post, err := http.NewRequest(http.MethodPost, "https://"+pki.MachineName+route, bytes.NewReader(body))
	if err != nil {
		return err
	}
	post.Close = true
	if err := post.Write(conn); err != nil {
		return err
	}
	reply, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, maxResponse)), post)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	into.Legacy = reply.Header.Get(supportHeader) == ""
	if into.Legacy {
		return nil
	}
	if reply.StatusCode != http.StatusOK {
		return fmt.Errorf("%s responded with %s", conn.RemoteAddr(), reply.Status)
	}
	return json.NewDecoder(reply.Body).Decode(into)
}

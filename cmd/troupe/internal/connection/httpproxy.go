package connection

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"net/url"
)

// httpProxy opens connections through an HTTP or HTTPS proxy, with CONNECT.
type httpProxy struct{ url *url.URL }

// DialContext implements [proxy.ContextDialer].
func (p httpProxy) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	dial := new(net.Dialer).DialContext
	if p.url.Scheme == "https" {
		dial = new(tls.Dialer).DialContext
	}
	port := cmp.Or(p.url.Port(), p.url.Scheme) // a scheme is also the name of its default port
	conn, err := dial(ctx, network, net.JoinHostPort(p.url.Hostname(), port))
	if err == nil {
		// Cancellation interrupts the CONNECT request by closing conn. keepOpen returns false in that case.
		keepOpen := context.AfterFunc(ctx, func() { conn.Close() })
		err = p.connect(conn, address)
		stillOpen := keepOpen()
		if stillOpen && err == nil {
			return conn, nil
		}
		conn.Close()
	}
	return nil, fmt.Errorf("connect to %s through the proxy %s: %w", address, p.url.Host, cmp.Or(ctx.Err(), err))
}

func (p httpProxy) connect(conn net.Conn, address string) error {
	request := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: address}, Host: address, Header: http.Header{}}
	if user := p.url.User; user != nil {
		password, _ := user.Password()
		request.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+password)))
	}
	if err := request.Write(conn); err != nil {
		return err
	}
	// The server sends nothing before the client does, so the reader buffers none of its data.
	// The response's body is not closed, because closing it would consume data from the tunnel.
	response, err := http.ReadResponse(bufio.NewReader(conn), request)
	if err == nil && response.StatusCode != http.StatusOK {
		return fmt.Errorf("status %s", response.Status)
	}
	return err
}

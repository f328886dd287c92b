package server

import (
	"net"
	"testing"
)

// One client can have half of the limit of four, so 127.0.0.2 gets two of its four connections. The listener closes the
// others, and accepts 127.0.0.3.
func TestOneClientCannotTakeAllConnections(t *testing.T) {
	packets, connections := listenOnLoopback(t)
	defer packets.Close()
	defer connections.Close()
	for _, client := range []byte{2, 2, 2, 2, 3} {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, client)}}
		conn, err := dialer.Dial("tcp4", connections.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}
	l := &fairListener{Listener: connections, limit: 4}
	t.Cleanup(func() {
		if n := l.open.Total(); n != 0 {
			t.Errorf("%d closed connections are still counted", n)
		}
	})
	for _, want := range []string{"127.0.0.2", "127.0.0.2", "127.0.0.3"} {
		conn, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if got, _ := clientAddress(conn.RemoteAddr()); got.String() != want {
			t.Errorf("accepted %s, want %s", got, want)
		}
	}
}

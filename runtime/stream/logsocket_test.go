package stream

import (
	"strings"
	"testing"
	"time"

	gwebsocket "github.com/gorilla/websocket"
	corev1 "k8s.io/api/core/v1"
)

// newLab (stream_test.go) serves one pod, whose running container is attempt 1. appendLog writes to that attempt's log,
// in which timestamp+"stdout F TEXT" is one full line.

func TestLogByWebSocket(t *testing.T) {
	l := newLab(t)
	l.appendLog(t, 1, timestamp+"stdout F one\n"+timestamp+"stdout F two\n")
	address := "ws" + strings.TrimPrefix(l.url(t, "log", &corev1.PodLogOptions{}).String(), "http")
	for _, protocols := range [][]string{nil, {"binary.k8s.io"}} {
		conn, _, err := (&gwebsocket.Dialer{Subprotocols: protocols}).Dial(address, nil)
		if err != nil {
			t.Fatal(err)
		}
		var got string
		for err == nil {
			var m []byte
			_, m, err = conn.ReadMessage()
			got += string(m)
		}
		_ = conn.Close()
		if got != "one\ntwo\n" {
			t.Errorf("subprotocols %q: got %q, %v; want both lines", protocols, got, err)
		}
	}
	_, response, err := (&gwebsocket.Dialer{Subprotocols: []string{"v4.channel.k8s.io"}}).Dial(address, nil)
	if err == nil || response == nil || response.StatusCode != 400 {
		t.Errorf("an unsupported subprotocol: got %+v, %v; want status 400", response, err)
	}
}

// A log client has nothing to send, so its frames are limited. The pong shows that a frame at the limit was accepted.
func TestOnlyALargeFrameClosesALogWebSocket(t *testing.T) {
	l := newLab(t)
	l.appendLog(t, 1, "")
	u := l.url(t, "log", &corev1.PodLogOptions{Follow: true})
	u.Scheme = "ws"
	conn, _, err := (&gwebsocket.Dialer{WriteBufferSize: 2 * maxLogFrameBytes}).Dial(u.String(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
	gotPong := false
	conn.SetPongHandler(func(string) error {
		gotPong = true
		return conn.WriteMessage(gwebsocket.BinaryMessage, make([]byte, maxLogFrameBytes+1))
	})
	_ = conn.WriteMessage(gwebsocket.BinaryMessage, make([]byte, maxLogFrameBytes)) // a failure recurs in the next write
	err = conn.WriteMessage(gwebsocket.PingMessage, nil)
	for err == nil {
		_, _, err = conn.ReadMessage()
	}
	if !gotPong || !gwebsocket.IsCloseError(err, gwebsocket.CloseNormalClosure) {
		t.Errorf("got a pong: %t; ended with %v; want a pong, then a normal closure", gotPong, err)
	}
}

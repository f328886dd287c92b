package server

import (
	"encoding/binary"
	"net"
	"testing"
	"time"

	"github.com/miekg/dns"
)

// FuzzPacket sends arbitrary packets. Any response must be well-formed, and the server must still
// answer the next query. In its zone (server_test.go), the Service web has one address, and the headless Service many
// has 100.
func FuzzPacket(f *testing.F) {
	packed := func(m *dns.Msg) []byte {
		b, err := m.Pack()
		if err != nil {
			f.Fatal(err)
		}
		return b
	}
	good := packed(query("web.default.svc.cluster.local.", dns.TypeA))
	edns := packed(query("many.default.svc.cluster.local.", dns.TypeSRV).SetEdns0(65535, true))
	for _, seed := range [][]byte{
		{},
		{0},
		good, edns, good[:len(good)-1], good[:12], edns[:len(edns)-3],
		append([]byte{0, 1, 0x80, 0}, good[4:]...),                           // a response
		append([]byte{0, 1, 0, 0, 0, 9}, good[6:]...),                        // a question count of nine, with one question
		append([]byte{0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 2}, good[12:]...),     // a record count without records
		{0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0xc0, 12, 0, 1, 0, 1},           // a compression pointer to itself
		{0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0xc0, 0xff, 0, 1, 0, 1},         // a compression pointer past the end
		{0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 63, 'a', 0, 1, 0, 1},            // a label that is longer than the packet
		{0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 3, '.', '\\', 0, 0, 0, 1, 0, 1}, // special characters in a label
		packed(query(".", dns.TypeANY)), packed(query("web.default.svc.cluster.local.", dns.TypeOPT)),
	} {
		f.Add(seed)
	}
	_, addr := start(f, Config{})
	send(f, "udp", addr, query("web.default.svc.cluster.local.", dns.TypeA)) // wait until the server listens
	conn, err := net.Dial("udp4", addr)
	if err != nil {
		f.Fatal(err)
	}
	defer conn.Close()
	var number uint16
	buffer := make([]byte, dns.MaxMsgSize)
	f.Fuzz(func(t *testing.T, packet []byte) {
		if len(packet) > udpSize {
			return
		}
		if _, err := conn.Write(packet); err != nil {
			t.Fatal(err)
		}
		number++
		if len(packet) > 1 && binary.BigEndian.Uint16(packet) == number {
			number++ // keep the two responses distinguishable
		}
		next := query("web.default.svc.cluster.local.", dns.TypeA)
		next.Id = number
		if _, err := conn.Write(packed(next)); err != nil {
			t.Fatal(err)
		}
		if err := conn.SetReadDeadline(time.Now().Add(deadline)); err != nil {
			t.Fatal(err)
		}
		for {
			n, err := conn.Read(buffer)
			if err != nil {
				t.Fatalf("no answer after %x: %v", packet, err)
			}
			var m dns.Msg
			if err := m.Unpack(buffer[:n]); err != nil || !m.Response {
				t.Fatalf("packet %x got the malformed response %x: %v", packet, buffer[:n], err)
			}
			if m.Id == number {
				if len(addresses(&m)) != 1 {
					t.Fatalf("after packet %x: want one address, got\n%v", packet, &m)
				}
				return
			}
		}
	})
}

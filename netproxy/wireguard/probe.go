package wireguard

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/netproxy/meshplan"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// A probe is a UDP datagram with one byte of flags and an 8-byte timestamp of the sender. Its reply
// repeats both, and adds the IPv4 addresses of a report. A large probe and its reply are padded instead.
// A report lists the nodes to which the replying node has a direct link, and so can relay.
const (
	flagReply  = 1 << 0
	flagReport = 1 << 1
	flagLarge  = 1 << 2
	flagEcho   = 1 << 3 // marks an ICMP echo reply internally; never sent

	headerSize = 1 + 8
	udpHeaders = ipv4.HeaderLen + 8
	maxPacket  = mesh.MaxMTU
	// maxRoundTrip keeps a probe that was queued during an outage from counting as a reply.
	maxRoundTrip = 3 * time.Second
)

// ProbeHandler is called concurrently, by the goroutines of a [Prober].
type ProbeHandler interface {
	// Requested returns whether to reply to a probe, and the report if one is wanted.
	Requested(from netip.Addr, report bool) (reaches []netip.Addr, ok bool)
	Replied(meshplan.Reply)
}

// Prober sends and answers the probes on the interface.
type Prober struct {
	handler ProbeHandler
	udp     *net.UDPConn
	icmp    net.PacketConn
	epoch   time.Time // the timestamps count from here
	echoID  int
	reading sync.WaitGroup
}

// OpenProber opens its sockets on the current interface, and answers probes until [Prober.Close].
func OpenProber(ctx context.Context, handler ProbeHandler) (*Prober, error) {
	config := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) (err error) {
		failed := raw.Control(func(fd uintptr) { err = unix.BindToDevice(int(fd), pathset.MeshName) })
		return errors.Join(failed, err)
	}}
	udp, err := config.ListenPacket(ctx, "udp4", fmt.Sprint(":", mesh.ProbePort))
	if err != nil {
		return nil, fmt.Errorf("listen for the probes of the mesh: %w", err)
	}
	p := &Prober{handler: handler, udp: udp.(*net.UDPConn), epoch: time.Now(), echoID: rand.N(1 << 16)}
	if p.icmp, err = config.ListenPacket(ctx, "ip4:icmp", "0.0.0.0"); err != nil {
		return nil, fmt.Errorf("open an ICMP socket for the probes of the mesh: %w", errors.Join(err, udp.Close()))
	}
	p.reading.Go(p.readUDP)
	p.reading.Go(p.readICMP)
	return p, nil
}

// Close returns once the handler is no longer called.
func (p *Prober) Close() error {
	defer p.reading.Wait()
	return errors.Join(p.udp.Close(), p.icmp.Close())
}

// Send sends a probe. An error is not reported, because it has the same effect as a lost packet.
func (p *Prober) Send(probe meshplan.Probe, mtu int) {
	packet := binary.BigEndian.AppendUint64([]byte{0}, uint64(time.Since(p.epoch)))
	if probe.Report {
		packet[0] |= flagReport
	}
	if probe.Large {
		packet = append(packet, make([]byte, mtu-udpHeaders-headerSize)...)
		packet[0] |= flagLarge
	}
	p.sendUDP(packet, probe.To)
	if probe.Echo {
		// The peer's kernel answers a ping even while its agent, which answers the UDP probe, is down.
		echo, _ := (&icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{ID: p.echoID, Data: packet}}).Marshal(nil) // ICMPv4 always encodes
		_, _ = p.icmp.WriteTo(echo, &net.IPAddr{IP: probe.To.AsSlice()})
	}
}

func (p *Prober) sendUDP(packet []byte, to netip.Addr) {
	_, _ = p.udp.WriteToUDPAddrPort(packet, netip.AddrPortFrom(to, mesh.ProbePort))
}

func (p *Prober) readUDP() {
	buffer := make([]byte, maxPacket)
	for {
		n, source, err := p.udp.ReadFromUDPAddrPort(buffer)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil || n < headerSize || source.Port() != mesh.ProbePort {
			continue
		}
		packet := buffer[:n]
		from := source.Addr().Unmap()
		flags := packet[0]
		if flags&flagReply != 0 {
			p.handleReply(from, packet)
		} else if reaches, ok := p.handler.Requested(from, flags&flagReport != 0); ok {
			timestamp := packet[1:headerSize]
			reply := append([]byte{flags | flagReply}, timestamp...)
			if flags&flagLarge != 0 {
				reply = append(reply, packet[headerSize:]...)
			}
			for _, addr := range reaches {
				reply = append(reply, addr.AsSlice()...)
			}
			p.sendUDP(reply, from)
		}
	}
}

func (p *Prober) readICMP() {
	buffer := make([]byte, maxPacket)
	for {
		n, source, err := p.icmp.ReadFrom(buffer)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		message, parseErr := icmp.ParseMessage(unix.IPPROTO_ICMP, buffer[:n])
		if err != nil || parseErr != nil || message.Type != ipv4.ICMPTypeEchoReply {
			continue
		}
		if echo, ok := message.Body.(*icmp.Echo); ok && echo.ID == p.echoID && len(echo.Data) == headerSize {
			from, _ := netip.AddrFromSlice(source.(*net.IPAddr).IP.To4())
			echo.Data[0] = flagReply | flagEcho // the kernel sends no report
			p.handleReply(from, echo.Data)
		}
	}
}

func (p *Prober) handleReply(from netip.Addr, packet []byte) {
	flags := packet[0]
	sentAt := time.Duration(binary.BigEndian.Uint64(packet[1:]))
	r := meshplan.Reply{From: from, Report: flags&flagReport != 0, Large: flags&flagLarge != 0, Echo: flags&flagEcho != 0}
	r.RoundTrip = time.Since(p.epoch) - sentAt
	if r.RoundTrip < 0 || r.RoundTrip > maxRoundTrip {
		return
	}
	for addr := range slices.Chunk(packet[headerSize:], 4) {
		if len(addr) == 4 && r.Report {
			r.Reaches = append(r.Reaches, netip.AddrFrom4([4]byte(addr)))
		}
	}
	p.handler.Replied(r)
}

//go:build integration

package main

import (
	"bytes"
	"fmt"
	"net"
	"os/exec"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/conn"
	"golang.zx2c4.com/wireguard/device"

	"github.com/troupe-sh/troupe/internal/thread"
)

func TestABatchCrossesAPathWithASmallerMTU(t *testing.T) {
	bind := fragmentingBind{conn.NewDefaultBind()}
	defer bind.Close()
	var receiver net.PacketConn
	err := thread.Apart(func() (err error) {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		if out, err := exec.Command("ip", "link", "set", "lo", "up", "mtu", "1400").CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		if _, _, err := bind.Open(0); err != nil {
			return err
		}
		receiver, err = net.ListenPacket("udp", "[::]:9000")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	defer receiver.Close()
	_ = receiver.SetReadDeadline(time.Now().Add(time.Minute))

	var batch [][]byte
	for i := range byte(8) { // wireguard-go merges datagrams only into spare capacity
		batch = append(batch, append(make([]byte, 0, device.MaxMessageSize), bytes.Repeat([]byte{i}, 1452)...))
	}
	for _, address := range []string{"127.0.0.1:9000", "[::1]:9000"} {
		to, err := bind.ParseEndpoint(address)
		if err == nil {
			err = bind.Send(batch, to)
		}
		if err != nil {
			t.Fatalf("send to %s: %v", address, err)
		}
		got := make([]byte, device.MaxMessageSize)
		for i, want := range batch {
			if n, _, err := receiver.ReadFrom(got); err != nil || !bytes.Equal(got[:n], want) {
				t.Fatalf("datagram %d to %s differs, with %d bytes: %v", i, address, n, err)
			}
		}
	}
}

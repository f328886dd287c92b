// Command troupe-wireguard runs wireguard-go on a node whose kernel has no WireGuard. The agent starts
// and configures it, and it keeps carrying traffic while the agent is down.
//
// It writes an error to standard error, or closes that stream once it is ready.
package main

import (
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/signal"

	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/ipc"
	"golang.zx2c4.com/wireguard/tun"

	"github.com/troupe-sh/troupe/internal/privileges"
)

func main() {
	if err := run(os.Args[1:]); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "troupe-wireguard:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	flags := flag.NewFlagSet("troupe-wireguard", flag.ContinueOnError)
	runDir := flags.String("run-dir", "", "run directory of the agent, by which \"troupe down\" finds the process")
	name := flags.String("interface", "", "name of the network interface")
	socket := flags.String("socket", "", "name of the control socket in /var/run/wireguard")
	port := flags.Int("port", 0, "UDP port")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if *runDir == "" || *name == "" || *socket == "" || flags.NArg() > 0 {
		return errors.New("this program is started by the agent: see \"troupe wireguard --help\"")
	}
	link, err := createTUN(*name)
	if err != nil {
		return fmt.Errorf("create the TUN interface %s: %w", *name, err)
	}
	d := device.NewDevice(link, fragmentingBind{newFamilyBind()}, device.NewLogger(device.LogLevelSilent, ""))
	defer d.Close()
	// A low port and large socket buffers need root, so the port is opened now.
	if err := errors.Join(d.IpcSet(fmt.Sprintf("listen_port=%d\n", *port)), d.Up()); err != nil {
		return fmt.Errorf("listen on UDP port %d: %w", *port, err)
	}
	control, err := listen(*socket)
	if err != nil {
		return fmt.Errorf("open the control socket: %w", err)
	}
	signal.Ignore(unix.SIGHUP, unix.SIGPIPE)
	// Dup3 closes the original standard error, which tells the agent that this process is ready.
	if err := errors.Join(privileges.Drop(), unix.Dup3(unix.Stdout, unix.Stderr, 0)); err != nil {
		return err
	}
	go func() {
		defer d.Close()
		for {
			c, err := control.Accept()
			if err != nil { // also when the socket is deleted
				return
			}
			go d.IpcHandle(c)
		}
	}()
	<-d.Wait() // also when the interface is deleted
	return nil
}

// createTUN sets the interface up before wireguard-go sees it, which would otherwise close its port.
func createTUN(name string) (tun.Device, error) {
	const path = "/dev/net/tun"
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return nil, err
	}
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(socket)
	request.SetUint16(unix.IFF_UP | unix.IFF_POINTOPOINT | unix.IFF_NOARP)
	if err := unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, request); err != nil {
		return nil, err
	}
	return tun.CreateTUNFromFile(os.NewFile(uintptr(fd), path), device.DefaultMTU)
}

func listen(name string) (net.Listener, error) {
	file, err := ipc.UAPIOpen(name)
	if err != nil {
		return nil, err
	}
	return ipc.UAPIListen(name, file)
}

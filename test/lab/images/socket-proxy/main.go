// Command socket-proxy stands in for the proxy mode of the CSI project's hostpathplugin. Kubernetes' DRA test
// driver runs outside the cluster, and serves its unix sockets on a node through this proxy.
//
// Both sides connect to the proxy. The driver opens TCP connections in advance, through port forwarding, and the
// proxy pairs each client of the unix socket with the next of them.
package main

import (
	"flag"
	"io"
	"log"
	"net"
	"os"
	"strings"
)

func main() {
	socket := flag.String("endpoint", "", "path of the unix socket for the node")
	address := flag.String("proxy-endpoint", "", "tcp://HOST:PORT for the driver")
	flag.Int("v", 0, "ignored")
	flag.Parse()
	log.Fatal(serve(*socket, strings.TrimPrefix(*address, "tcp://")))
}

// serve pairs connections until a listener fails.
func serve(socket, address string) error {
	drivers, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	_ = os.Remove(socket) // left by an earlier proxy; Listen fails if it remains
	clients, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	for {
		client, err := clients.Accept()
		if err != nil {
			return err
		}
		driver, err := drivers.Accept()
		if err != nil {
			return err
		}
		go forward(client, driver)
		go forward(driver, client)
	}
}

// forward copies until either connection closes, and then closes both.
func forward(to, from net.Conn) {
	defer to.Close()
	defer from.Close()
	_, _ = io.Copy(to, from) // the peers see the closed connection
}

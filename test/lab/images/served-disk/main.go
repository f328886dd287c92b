// Command served-disk is a storage system whose disk works only while a pod serves it, as with Longhorn or Ceph.
//
//	served-disk engine KUBELET_DIR NODE    serves the ext4 image /shared/image through FUSE
//	served-disk driver KUBELET_DIR NODE    is the CSI node plugin that stages and publishes it
//
// Both append what they have done to /shared/events-NODE.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
)

const sharedDir = "/shared"

type node struct{ kubeletDir, name string }

// exportDir is where the engine serves the file "disk".
func (n node) exportDir() string { return filepath.Join(n.kubeletDir, "plugins", "served-disk") }

func (n node) record(event string) {
	f, err := os.OpenFile(filepath.Join(sharedDir, "events-"+n.name), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		log.Fatal(err)
	}
	defer f.Close()
	fmt.Fprintln(f, event)
}

func main() {
	role, n := os.Args[1], node{os.Args[2], os.Args[3]}
	terminated, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	start := map[string]func(node) error{"engine": startEngine, "driver": startDriver}[role]
	if err := start(n); err != nil {
		log.Fatal(err)
	}
	<-terminated.Done()
	stop()
	n.record(role + "-stopped")
}

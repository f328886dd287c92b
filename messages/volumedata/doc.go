// Package volumedata holds the gRPC services that import and export the files of a volume.
package volumedata

const (
	// PartSize is the most data that one message carries.
	PartSize = 256 << 10
	// Window is the flow control limit of an import: the most messages that the client may send
	// before the server grants more.
	Window = 32
)

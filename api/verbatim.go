package api

import (
	"bytes"
	"errors"
	"strconv"

	"google.golang.org/protobuf/encoding/protowire"
)

// This file works on stored objects in their protobuf encoding, so that lists can be served without decoding them.

// Field numbers in Kubernetes' protobuf encoding, the same for all kinds.
const (
	envelopeType    = 1
	envelopeObject  = 2
	typeVersion     = 1
	typeKind        = 2
	objectMetadata  = 1
	metadataVersion = 6
	listItems       = 2
)

// Magic is the prefix of a Kubernetes protobuf envelope.
const Magic = "k8s\x00"

// AppendItem appends a value of [Encode] as an item of a list in protobuf, with seq as its
// resourceVersion. Nothing is decoded.
func AppendItem(list, value []byte, seq uint64) ([]byte, error) {
	_, object, _, err := OpenEnvelope(value)
	if err != nil {
		return nil, err
	}
	beforeMetadata, metadata, afterMetadata, err := cutField(object, objectMetadata)
	if err != nil {
		return nil, err
	}
	beforeVersion, _, afterVersion, err := cutField(metadata, metadataVersion)
	if err != nil {
		return nil, err
	}
	const maxDigits = 20 // of a uint64
	version := strconv.AppendUint(make([]byte, 0, maxDigits), seq, 10)
	// Inserting the version changes the length prefixes of the metadata and of the object.
	metadataSize := len(beforeVersion) + protowire.SizeBytes(len(version)) + len(afterVersion)
	objectSize := len(beforeMetadata) + protowire.SizeBytes(metadataSize) + len(afterMetadata)
	list = protowire.AppendTag(list, listItems, protowire.BytesType)
	list = protowire.AppendVarint(list, uint64(objectSize))
	list = append(list, beforeMetadata...)
	list = protowire.AppendVarint(list, uint64(metadataSize))
	list = append(list, beforeVersion...)
	list = protowire.AppendBytes(list, version)
	list = append(list, afterVersion...)
	return append(list, afterMetadata...), nil
}

// OpenEnvelope splits an envelope around its object. The results omit [Magic] and the object's length prefix.
func OpenEnvelope(value []byte) (before, object, after []byte, err error) {
	if !bytes.HasPrefix(value, []byte(Magic)) {
		return nil, nil, nil, errors.New("not in the Kubernetes protobuf encoding")
	}
	return cutField(value[len(Magic):], envelopeObject)
}

// cutField splits message around a length-delimited field. before ends with the field's tag.
func cutField(message []byte, wanted protowire.Number) (before, field, after []byte, err error) {
	for at := 0; ; {
		number, kind, n := protowire.ConsumeTag(message[at:])
		if n < 0 {
			return nil, nil, nil, protowire.ParseError(n)
		}
		at += n
		if n = protowire.ConsumeFieldValue(number, kind, message[at:]); n < 0 {
			return nil, nil, nil, protowire.ParseError(n)
		}
		if number == wanted && kind == protowire.BytesType {
			field, _ = protowire.ConsumeBytes(message[at:])
			return message[:at], field, message[at+n:], nil
		}
		at += n
	}
}

package sdk

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/messages/volumedata"
)

func TestEveryRPCDeclaresItsIdempotency(t *testing.T) {
	checked := 0
	for file := range protoregistry.GlobalFiles.RangeFiles {
		if !strings.HasPrefix(string(file.Package()), "troupe.") {
			continue
		}
		for _, service := range protodesc.ToFileDescriptorProto(file).GetService() {
			for _, method := range service.GetMethod() {
				checked++
				options := method.GetOptions()
				declared := options != nil && options.IdempotencyLevel != nil
				// The SDK would treat IDEMPOTENT like IDEMPOTENCY_UNKNOWN, which its author would not expect.
				if !declared || options.GetIdempotencyLevel() == descriptorpb.MethodOptions_IDEMPOTENT {
					t.Errorf("%s: rpc %s needs option idempotency_level = NO_SIDE_EFFECTS or IDEMPOTENCY_UNKNOWN", file.Path(), method.GetName())
				}
			}
		}
	}
	if checked == 0 {
		t.Error("no RPC is registered")
	}
}

func TestOnlyQueriesAreRepeatedAfterALostResponse(t *testing.T) {
	for method, want := range map[string]bool{
		messages.Objects_GetObject_FullMethodName:               true,
		messages.Members_SaveSnapshot_FullMethodName:            true,
		messages.History_ReadPast_FullMethodName:                true,
		volumedata.VolumeData_ExportVolume_FullMethodName:       true,
		messages.Objects_CreateObject_FullMethodName:            false,
		messages.Cluster_CreateToken_FullMethodName:             false,
		messages.Disks_VerifyRepository_FullMethodName:          false,
		volumedata.VolumeFiles_RemoveVolumeFiles_FullMethodName: false,
		"/troupe.v1.Agent/GetUndeclared":                        false,
	} {
		failure := callFailure{status.New(codes.Unavailable, "connection lost"), method, noResponse}
		if got := failure.repeatable(); got != want {
			t.Errorf("%s: repeatable = %t, want %t", method, got, want)
		}
	}
}

package gossip

import (
	"bytes"
	"compress/lzw"
	"encoding/binary"
	"hash/crc32"
	"io"
	"net/netip"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
)

type fields = map[string]any

// wireMessage encodes a memberlist message.
func wireMessage(kind byte, values ...fields) []byte {
	b := bytes.NewBuffer([]byte{kind})
	for _, v := range values {
		codec.NewEncoder(b, &codec.MsgpackHandle{}).MustEncode(v)
	}
	return b.Bytes()
}

func compressed(message []byte) []byte {
	var b bytes.Buffer
	w := lzw.NewWriter(&b, lzw.LSB, 8)
	w.Write(message)
	w.Close()
	return wireMessage(wireCompressed, fields{"Buf": b.Bytes()})
}

func compound(parts ...[]byte) []byte {
	b := []byte{wireCompound, byte(len(parts))}
	for _, part := range parts {
		b = binary.BigEndian.AppendUint16(b, uint16(len(part)))
	}
	return append(b, slices.Concat(parts...)...)
}

func checksummed(message []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{wireChecksum}, crc32.ChecksumIEEE(message)), message...)
}

func sealPacket(message, header []byte) []byte {
	aead, _ := newCipher(testKey)
	return aead.Seal([]byte{encryptionVersion}, nil, message, header)
}

func sealStream(message []byte) []byte {
	header := binary.BigEndian.AppendUint32([]byte{wireEncrypted}, uint32(len(sealPacket(message, nil))))
	return slices.Concat(header, sealPacket(message, header))
}

// asVersion0 marks a sealed message as one of encryption version 0. The version is not authenticated.
func asVersion0(sealed []byte, at int) []byte {
	sealed[at] = 0
	return sealed
}

func TestPacketsAreInspected(t *testing.T) {
	ping := wireMessage(0, fields{"SeqNo": 255, "Node": "n1"})
	for name, c := range map[string]struct {
		packet   []byte
		answered bool
	}{
		"plain":                    {sealPacket(ping, nil), true},
		"compound with a checksum": {sealPacket(checksummed(compound(ping, ping)), nil), true},
		"compressed":               {sealPacket(compressed(ping), nil), false},
		"compressed in a compound": {sealPacket(checksummed(compound(compound(nil, compressed(ping)))), nil), false},
		"truncated compound":       {sealPacket(compound(compressed(ping), ping)[:len(compressed(ping))+7], nil), false},
		"invalid padding":          {asVersion0(sealPacket(append(bytes.Clone(ping), 255), nil), 0), false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWeb()
				start(t, w.config(1, Server))
				peer := w.end(addressOf(66))
				peer.Send(c.packet, addressOf(1))
				time.Sleep(time.Second)
				if answered := len(peer.packets) > 0; answered != c.answered {
					t.Errorf("answered = %v", answered)
				}
			})
		})
	}
}

// Without the inspection, memberlist panics on each of these messages or allocates more than 16 MiB for it.
func TestStreamsAreInspected(t *testing.T) {
	node := func(versions ...byte) fields {
		return fields{"Name": "n2", "Addr": netip.MustParseAddr("10.0.0.2").AsSlice(), "Port": 7946, "Vsn": versions}
	}
	join := fields{"Nodes": 1, "Join": true}
	for name, message := range map[string][]byte{
		"empty":               sealStream(nil),
		"invalid padding":     asVersion0(sealStream(append(make([]byte, 20), 255)), streamHeader),
		"large user message":  sealStream(wireMessage(wireUser, fields{"UserMsgLen": 64 << 20})),
		"large when expanded": sealStream(compressed(make([]byte, 17<<20))),
		"empty when expanded": sealStream(compressed(nil)),
		"large node count":    sealStream(wireMessage(wirePushPull, fields{"Nodes": 1 << 20})),
		"large user state":    sealStream(wireMessage(wirePushPull, fields{"UserStateLen": 20 << 20})),
		"too few versions":    sealStream(wireMessage(wirePushPull, join, node(1, 5))),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWeb()
				start(t, w.config(1, Server))
				synctest.Wait()
				c, err := w.end(addressOf(66)).Dial(t.Context(), addressOf(1))
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				go c.Write(message)
				io.Copy(io.Discard, c)
				synctest.Wait()
				runtime.ReadMemStats(&after)
				if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 8<<20 {
					t.Errorf("a message of %d bytes allocated %d", len(message), allocated)
				}
			})
		})
	}
}

func FuzzInspect(f *testing.F) {
	f.Add(compound(compound([]byte{wireUser}), nil))
	f.Add(wireMessage(wirePushPull, fields{"Nodes": 1}, fields{"Vsn": make([]byte, 6)}))
	f.Fuzz(func(_ *testing.T, b []byte) {
		hasCompressedPart(b)
		checkStreamMessage(b)
	})
}

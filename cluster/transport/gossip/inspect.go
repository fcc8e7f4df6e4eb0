package gossip

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/memberlist"
)

// memberlist v0.6.0 trusts a message once it is decrypted: it expands compressed data without a limit, allocates the
// sizes that a header declares, and indexes lists without checking their length. The transport therefore decrypts
// each message first, and drops those that no release of gitopsd sends.

// Message types of memberlist's wire format.
const (
	wirePushPull   = 6
	wireCompound   = 7
	wireUser       = 8
	wireCompressed = 9
	wireEncrypted  = 10
	wireChecksum   = 12
)

const (
	// encryptionVersion is the first byte of a ciphertext: AES-GCM without padding.
	encryptionVersion = 1
	// streamHeader is the size of the type and length before the ciphertext on a stream.
	streamHeader = 5
	// checksumHeader is the size of the type and CRC-32 before the message in a packet.
	checksumHeader = 5
	// protocolVersions is the length of the version list of a node.
	protocolVersions = 6
	// maxStateNodes bounds the nodes of a push/pull message, which also lists those that left recently.
	maxStateNodes = 2 * maxMembers
)

var errCompressed = errors.New("compressed gossip messages are not supported")

// inspector checks incoming messages before memberlist decodes them. It passes a message that no key decrypts, which
// memberlist then rejects and logs.
type inspector struct{ ring *memberlist.Keyring }

func (in inspector) checkPacket(packet []byte) error {
	return in.check(packet, nil, func(message []byte) error {
		if len(message) >= checksumHeader && message[0] == wireChecksum {
			message = message[checksumHeader:]
		}
		if hasCompressedPart(message) {
			return errCompressed
		}
		return nil
	})
}

// readStream reads and checks the single message that each side sends on a stream. It returns the bytes as received.
func (in inspector) readStream(r io.Reader) ([]byte, error) {
	var received bytes.Buffer
	if _, err := io.CopyN(&received, r, 1); err != nil || received.Bytes()[0] != wireEncrypted {
		return received.Bytes(), err // the first byte is enough for memberlist to reject plain text
	}
	if _, err := io.CopyN(&received, r, streamHeader-1); err != nil {
		return nil, err
	}
	size := int64(binary.BigEndian.Uint32(received.Bytes()[1:]))
	if _, err := io.CopyN(&received, r, min(size, maxStreamBytes)); err != nil {
		return nil, err
	}
	if size > maxStreamBytes {
		return nil, fmt.Errorf("gossip stream exceeds %d bytes", maxStreamBytes)
	}
	b := received.Bytes()
	if err := in.check(b[streamHeader:], b[:streamHeader], checkStreamMessage); err != nil {
		return nil, err
	}
	return b, nil
}

// check decrypts a ciphertext, which authenticates header too, and validates its content.
func (in inspector) check(sealed, header []byte, validate func(message []byte) error) error {
	if len(sealed) == 0 {
		return nil
	}
	if sealed[0] < encryptionVersion {
		return errors.New("gossip encryption version 0 is not supported")
	}
	if message, ok := decrypt(in.ring, sealed[1:], header); ok {
		return validate(message)
	}
	return nil
}

// hasCompressedPart reports whether a message is compressed, or is a compound that contains a compressed message.
func hasCompressedPart(message []byte) bool {
	if len(message) < 2 || message[0] != wireCompound {
		return len(message) > 0 && message[0] == wireCompressed
	}
	start := 2 + 2*int(message[1]) // the type, the number of parts, and two bytes for the size of each
	if start > len(message) {
		return false
	}
	for sizes, parts := message[2:start], message[start:]; len(sizes) > 0; sizes = sizes[2:] {
		size := min(int(binary.BigEndian.Uint16(sizes)), len(parts))
		if hasCompressedPart(parts[:size]) {
			return true
		}
		parts = parts[size:]
	}
	return false
}

func checkStreamMessage(message []byte) error {
	if len(message) == 0 {
		return errors.New("empty gossip message")
	}
	switch message[0] {
	case wireCompressed:
		return errCompressed
	case wireUser:
		return errors.New("user messages are not supported on gossip streams")
	case wirePushPull:
		return checkPushPull(message[1:])
	}
	return nil
}

func checkPushPull(body []byte) error {
	decoder := codec.NewDecoder(bytes.NewReader(body), &codec.MsgpackHandle{})
	var header struct{ Nodes, UserStateLen int }
	if err := decoder.Decode(&header); err != nil {
		return fmt.Errorf("decode the gossip state: %w", err)
	}
	if header.Nodes > maxStateNodes {
		return fmt.Errorf("gossip state lists %d nodes; the limit is %d", header.Nodes, maxStateNodes)
	}
	if header.UserStateLen > len(body) {
		return fmt.Errorf("gossip state of %d bytes declares %d bytes of user data", len(body), header.UserStateLen)
	}
	for range header.Nodes {
		var node struct{ Vsn []byte }
		if err := decoder.Decode(&node); err != nil {
			return fmt.Errorf("decode the gossip state: %w", err)
		}
		if len(node.Vsn) < protocolVersions {
			return errors.New("gossip state lists a node without its protocol versions")
		}
	}
	return nil
}

// decrypt opens a nonce and ciphertext with any key of the ring.
func decrypt(ring *memberlist.Keyring, sealed, header []byte) (message []byte, ok bool) {
	for _, key := range ring.GetKeys() {
		aead, err := newCipher(key)
		if err != nil {
			continue
		}
		if message, err := aead.Open(nil, nil, sealed, header); err == nil {
			return message, true
		}
	}
	return nil, false
}

func newCipher(key []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

auth:
  client: {secureTransport: true, useAutoTLS: true}
  peer: {secureTransport: true, useAutoTLS: true}
  certificates: {autoTLSYears: 2}

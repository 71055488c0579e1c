"""The wire format of the cluster bus: the message types, and the codec that converts them to and from bytes."""

# Example policies for the compose files. The broker applies changes to this file within a second.
# config/policies.yaml describes every key.
vhosts:
  /:
    policies:
      - name: bounded
        pattern: '^bounded\.'
        apply_to: queues
        definition:
          max-length: 100000
          overflow: reject-publish

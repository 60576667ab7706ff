# Tests of this suite that RabbitMQ is expected to fail, because this broker wants it otherwise.
# A test named here must fail when the suite is pointed at RabbitMQ, else the entry is stale; a race may
# fail there.
differences:
  - test: connection::handshake::garbage_instead_of_a_header_is_answered_with_the_header_of_0_9_1
    reason: "RabbitMQ answers with the header of AMQP 1.0, which this broker does not speak; AMQP 0-9-1 section 4.2.2 asks for the version that is there."
  - test: connection::handshake::the_header_of_amqp_1_0_is_answered_with_the_header_of_0_9_1
    reason: "RabbitMQ speaks AMQP 1.0 on the same port; this broker speaks 0-9-1 only and says so."
  - test: channel::a_channel_may_be_opened_right_behind_its_close
    reason: "RabbitMQ answers 504 when both methods arrive together, because it notices the close later; AMQP 0-9-1 frees the number with the close."
  - test: channel::flow_off_pauses_deliveries_until_flow_on
    reason: "RabbitMQ answers 540; this broker obeys channel.flow from a client, as AMQP 0-9-1 section 1.5.2.3 asks."
  - test: exchange::headers::a_timestamp_equals_the_same_timestamp
    reason: "RabbitMQ holds the two sides in different units, so that equal timestamps never match."
  - test: connection::tune::a_frame_max_below_4096_closes_with_530
    reason: "RabbitMQ ends the socket silently after three seconds; this broker says why, as AMQP 0-9-1 section 1.4.2.6 allows."
  - test: connection::tune::a_frame_max_above_the_offer_closes_with_530
    reason: "RabbitMQ ends the socket silently after three seconds; this broker says why, as AMQP 0-9-1 section 1.4.2.6 allows."
  - test: connection::tune::a_frame_max_without_limit_closes_with_530
    reason: "RabbitMQ ends the socket silently after three seconds; this broker says why, as AMQP 0-9-1 section 1.4.2.6 allows."
  - test: connection::tune::a_channel_max_without_limit_closes_with_530
    reason: "RabbitMQ ends the socket silently after three seconds; this broker says why, as AMQP 0-9-1 section 1.4.2.6 allows."
  - test: connection::tune::a_channel_max_above_the_offer_closes_with_530
    reason: "RabbitMQ ends the socket silently after three seconds; this broker says why, as AMQP 0-9-1 section 1.4.2.6 allows."
  - test: connection::tune::a_connection_of_the_least_frame_size_works
    reason: "RabbitMQ takes no less than 8192; AMQP 0-9-1 section 4.2.3 says 4096."
  - test: connection::content::a_channel_may_be_closed_in_the_middle_of_a_publish
    reason: "RabbitMQ closes the whole connection (505), a known fault; AMQP 0-9-1 section 1.5.2.5 lets a peer give a channel up at any moment."
  - test: queue::limits::a_full_quorum_queue_refuses_what_does_not_fit_and_nothing_else
    reason: "RabbitMQ's quorum queues take messages beyond the limit until their publishers have learnt of it, and then none until 80 % of it; here the limit is exact."
  - test: queue::expiry::declaring_a_quorum_queue_again_renews_its_time
    reason: "RabbitMQ's quorum queues expire although they are declared again, against its documentation, and take what was sent to them along."
  - test: queue::dead_letter::dead_letters_that_were_held_go_as_soon_as_they_have_a_route
    reason: "RabbitMQ tries them again every three minutes only."
  - race: queue::delete::a_conditional_deletion_takes_no_confirmed_message_with_it
    reason: "RabbitMQ may delete the queue while a message is on its way to it, which it confirms."
  - test: tx::a_mandatory_message_whose_queue_is_gone_at_the_commit_is_returned
    reason: "RabbitMQ closes the connection (506, a queue that is not found); this broker returns the message, as for any other that finds no queue."
  - test: tx::a_commit_that_a_full_quorum_queue_refuses_closes_the_channel_with_406
    reason: "RabbitMQ answers commit-ok although the queue refused the messages; this broker tells it, as for a classic queue."
  - race: channel::nothing_is_delivered_behind_the_brokers_close
    reason: "RabbitMQ may deliver what was under way to the channel's writer when it closes it; AMQP 0-9-1 section 1.5.2.5 wants nothing more on the channel."
  - test: queue::arguments::the_master_locator_is_the_older_name_of_the_leader_locator
    reason: "RabbitMQ 4.3 closes the connection (541) unless its deprecated feature queue_master_locator is permitted; Spring's anonymous queues always send the argument."
  - test: basic::prefetch::a_global_limit_raises_and_lowers_that_of_existing_consumers
    reason: "RabbitMQ 4.3 ignores the global flag, so a running consumer cannot change its prefetch; Celery needs that for tasks with an ETA."
  - test: tx::a_commit_that_a_queue_refuses_requeues_what_it_acknowledged
    reason: "RabbitMQ applies the acks of a commit whose publish was refused, which loses a worker's message."
